# Perl's CHI: values, keys, and clear() of one namespace.

use v5.36;
use CHI;
use Test::More;

sub open_cache ($url, $namespace) {
    my ($server) = $url =~ m{//([^/]+)};
    return CHI->new(driver => 'Redis', server => $server, namespace => $namespace);
}

my $writer = open_cache($ENV{PRODUCER_URL}, 'pages');
my ($reader, $other) = map { open_cache($ENV{CONSUMER_URL}, $_) } qw(pages sessions);
my %pages = map { ("key$_" => [$_]) } 1 .. 100;
$writer->set_multi(\%pages, 600);
$other->set(user => 'session');
is_deeply($reader->get_multi_hashref([$reader->get_keys]), \%pages);
$writer->clear;
is_deeply([$reader->get_keys, $reader->get('key1'), $other->get('user')], [undef, 'session']);
done_testing;

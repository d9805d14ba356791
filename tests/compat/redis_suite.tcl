# Sourced by Redis' test suite at startup, for redis_suite.py. It changes no test: it records the
# server's error replies, and keeps one of them from failing all later tests.

# Writes one line per event: its kind, the test, and the message.
proc note {kind said} {
    set file [open $::env(PICCOLO_SUITE_EVENTS) a]
    set flat {\n " " \r " " \t " "}
    puts $file "$kind\t[string map $flat $::running]\t[string map $flat $said]"
    close $file
}
set ::running ""

# Runs `body` in place of a procedure, which it can call as plain_NAME.
proc wrap {name arguments body} {
    rename $name [namespace qualifiers $name]::plain_[namespace tail $name]
    proc $name $arguments $body
}

wrap ::redis::redis_read_reply {args} {
    if {[catch {plain_redis_read_reply {*}$args} reply]} {
        note refused $reply
        return -code error $reply
    }
    return $reply
}

wrap send_data_packet {fd status data args} {
    note $status $data
    plain_send_data_packet $fd $status $data {*}$args
}

# Between tests the suite sets things up, such as settings: those may be refused.
set ::hello ""
wrap r {args} {
    if {[string equal -nocase [lindex $args 0] hello] && [llength $args] == 2} {
        set ::hello $args
    }
    if {[catch {plain_r {*}$args} reply] && $::running ne ""} {
        return -code error $reply
    }
    return $reply
}

# Each connection begins in the database of this run.
wrap redis {args} {
    set client [plain_redis {*}$args]
    if {$::env(PICCOLO_SUITE_DATABASE)} {
        $client select $::env(PICCOLO_SUITE_DATABASE)
    }
    return $client
}

# A test that fails may leave a transaction open, replies unread, a pause or a limit.
wrap test {name args} {
    set outer $::running
    set ::running $name
    set failed $::num_failed
    set hello $::hello
    uplevel 1 [list plain_test $name {*}$args]
    set ::running $outer
    if {$::num_failed > $failed && [llength $::servers]} {
        reconnect
        set ::hello $hello
        if {$hello ne ""} {
            r {*}$hello
        }
        r client unpause
        r config set maxmemory 0
    }
}

# The suite would try fixed ports, on every address of the machine.
proc find_available_port {args} {
    set listener [socket -server {} -myaddr 127.0.0.1 0]
    set port [lindex [fconfigure $listener -sockname] 2]
    close $listener
    return $port
}

# Some tests send a blocking command and, without waiting, the next command on another connection.
# Only a single shard executes them in that order. So wait until the client blocks or has a reply.
wrap ::redis::__dispatch__raw__ {id method words} {
    set reply [plain___dispatch__raw__ $id $method $words]
    set blocks [regexp -nocase {^(b[lrz]m?(pop|move)|xread.* block )} "$method [lrange $words 0 7]"]
    if {$blocks && $::redis::deferred($id) && $::env(PICCOLO_SUITE_SHARDS) > 1} {
        wait_until_blocked_or_answered $::redis::fd($id)
    }
    return $reply
}

proc wait_until_blocked_or_answered {socket} {
    set ::answered 0
    fileevent $socket readable [list apply {{socket} {
        set ::answered 1
        fileevent $socket readable {}
    }} $socket]
    set observer [plain_redis $::host $::port]
    set blocked " addr=127.0.0.1:[lindex [fconfigure $socket -sockname] 2] .* flags=\\w*b"
    while {!$::answered && ![regexp -line $blocked [$observer client list]]} {
        update
    }
    fileevent $socket readable {}
    $observer close
}

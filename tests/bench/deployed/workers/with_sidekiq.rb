# Sidekiq for queues.py: a process for each node, with a thread for each worker.

require "sidekiq"

CHAINS = Integer(ARGV.shift)
Sidekiq.logger.level = Logger::WARN
Redis.silence_deprecations = true
Redis.sadd_returns_boolean = false

class Job
  include Sidekiq::Worker

  def perform(number)
    has_next = File.exist?("running")
    Job.perform_async(number + CHAINS) if has_next
    worker = Thread.current.native_thread_id
    File.write("runs", "#{number} #{worker} #{has_next ? "more" : "last"}\n", mode: "a")
  end
end

# Sidekiq insists on a file to load, but a forked process already has the job's class.
File.write("empty.rb", "")
ARGV.tally.each do |url, workers|
  fork do
    ENV["REDIS_URL"] = url
    require "sidekiq/cli"
    Sidekiq::CLI.instance.parse(["--require", "./empty.rb", "--concurrency", workers.to_s])
    Sidekiq::CLI.instance.run
  end
end

ENV["REDIS_URL"] = ARGV.first
$stdin.each_line { |line| Job.perform_async(Integer(line)) }

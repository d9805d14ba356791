# Sidekiq's worker and producer for load/sentinel_jobs.py, which describes their input and output.
# The worker is `sidekiq --require FILE`, and the producer is `ruby FILE`.

require "sidekiq"

sentinels = ENV.fetch("SENTINEL_PORTS").split.map { |port| { host: "127.0.0.1", port: port.to_i } }
redis = { url: "redis://mymaster/16", sentinels: sentinels, role: :master }
Sidekiq.configure_server { |config| config.redis = redis }
Sidekiq.configure_client { |config| config.redis = redis }
Sidekiq.logger.level = Logger::WARN
Redis.silence_deprecations = true
Redis.sadd_returns_boolean = false
$stdout.sync = true

class Job
  include Sidekiq::Worker

  def perform(number) = $stdout.write("done #{number}\n")
end

unless Sidekiq.server?
  $stdin.each_line do |line|
    puts Job.perform_async(Integer(line)) ? "ok" : "not enqueued"
  rescue Redis::BaseError => error
    puts error.inspect.lines.first
  end
end

# Sidekiq: each job of two queues runs once. The worker process loads this file too.

require "openssl"
require "sidekiq"

def redis(variable)
  url = ENV.fetch(variable)
  return { url: } unless url.start_with?("rediss:")

  cert = ENV["CERT"] && OpenSSL::X509::Certificate.new(File.read(ENV["CERT"]))
  key = ENV["KEY"] && OpenSSL::PKey.read(File.read(ENV["KEY"]))
  { url:, ssl_params: { ca_file: ENV.fetch("CA"), cert:, key: }.compact }
end

Sidekiq.configure_client { |config| config.redis = redis("PRODUCER_URL") }
Sidekiq.configure_server { |config| config.redis = redis("CONSUMER_URL") }

class Square
  include Sidekiq::Worker

  def perform(number) = File.write("results.txt", "#{number * number}\n", mode: "a")
end

def results = File.readlines("results.txt").map(&:to_i).sort

unless Sidekiq.server?
  File.write("results.txt", "")
  worker = spawn("sidekiq", "--require", __FILE__, *%w[--concurrency 2 --queue q0 --queue q1])
  # The second batch finds the worker waiting.
  [0...10, 10...20].each do |batch|
    batch.each { |number| Square.set(queue: "q#{number % 2}").perform_async(number) }
    sleep 0.02 while results.size < batch.end
  end
  Process.kill("TERM", worker)
  Process.wait2(worker).last.success? or raise "the worker has failed"
  results == (0...20).map { |number| number * number } or raise "results: #{results}"
end

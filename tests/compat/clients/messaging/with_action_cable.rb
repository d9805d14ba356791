# Action Cable: a subscriber at one server receives every broadcast of another.

require "logger"
require "active_support/all"
require "action_cable"

def server(url)
  config = ActionCable::Server::Configuration.new
  config.cable = { adapter: "redis", url: url }.with_indifferent_access
  config.logger = Logger.new($stderr)
  ActionCable::Server::Base.new(config: config)
end

producer, consumer = server(ENV.fetch("PRODUCER_URL")), server(ENV.fetch("CONSUMER_URL"))
subscribed, messages, numbers = Queue.new, Queue.new, (0...20).to_a
consumer.pubsub.subscribe("room", messages.method(:push), -> { subscribed << true })
subscribed.pop
numbers.each { |number| producer.broadcast("room", number) }
# A pool of threads runs the callbacks, in any order.
received = numbers.map { Integer(messages.pop) }.sort
received == numbers or raise "received: #{received}"
consumer.pubsub.shutdown

# Finds the leader with Sentinel commands, writes to it and prints its id, until killed.
require "redis"

$stdout.sync = true
sentinels = ARGV.map { |port| { host: "127.0.0.1", port: port.to_i } }
client = Redis.new(url: "redis://mymaster", sentinels: sentinels, role: :master)
loop do
  begin
    client.incr("redis-rb")
    puts client.info("replication")["member_id"]
  rescue Redis::BaseError => error
    warn error.message
  end
  sleep 0.05
end

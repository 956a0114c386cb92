# The jobs, loaded by main.rb and by `sidekiq -r ./app.rb`. Sidekiq reads REDIS_URL itself.
require "sidekiq"
require "tmpdir"

RUN = ENV["RUN_ID"] ||= Random.bytes(4).unpack1("H*")
DIR = File.join(Dir.tmpdir, "framework-#{RUN}")
Redis.silence_deprecations = true if Redis.respond_to?(:silence_deprecations=)
Sidekiq.options[:poll_interval_average] = 0.5

def mark(kind, value = 1) = File.write(File.join(DIR, kind), "#{value}\n", mode: "a")

def marks(kind) = File.exist?(File.join(DIR, kind)) ? File.readlines(File.join(DIR, kind), chomp: true) : []

def first_time?(kind)
  File.new(File.join(DIR, "#{kind}.once"), File::CREAT | File::EXCL).close
  true
rescue Errno::EEXIST
  false
end

# Sidekiq adds up to 30 s of chance to the wait before a retry; main.rb does what the button "Retry now" does.
class Work
  include Sidekiq::Job
  sidekiq_options queue: "low-#{RUN}", retry: 3

  def perform(i, not_before = 0)
    raise "the first attempt fails" if i % 10 == 9 && first_time?("fail#{i}")
    mark("early", i) if Time.now.to_f < not_before
    Sidekiq.redis { |r| r.set("result-#{RUN}-#{i}", i * 2, ex: 120) } # Sidekiq keeps no results itself
    mark("done", i)
  end
end

class Note
  include Sidekiq::Job
  def perform(kind, value) = mark(kind, value)
end

class Broken
  include Sidekiq::Job
  sidekiq_options queue: "high-#{RUN}", retry: 0
  def perform = raise("always")
end

class Slow
  include Sidekiq::Job
  sidekiq_options queue: "slow-#{RUN}"

  def perform
    mark("slow")
    sleep if first_time?("slow") # until the worker is stopped
  end
end

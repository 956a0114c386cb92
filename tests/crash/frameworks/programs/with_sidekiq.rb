# Sidekiq with its default settings. tally.py describes the interface.
require "sidekiq"

Redis.silence_deprecations = true

class Work
  include Sidekiq::Job

  def perform(number)
    sleep 0.01
    File.write(File.join(ENV["TALLIES"], "done"), "#{number}\n", mode: "a")
  end
end

if ARGV == ["produce"]
  $stdout.sync = true
  $stdin.each_line do |line|
    Work.perform_async(Integer(line))
    puts "enqueued"
  rescue Redis::BaseError => e
    warn e
    puts "failed"
  end
elsif __FILE__ == $PROGRAM_NAME
  exec "sidekiq", "--require", __FILE__, "--concurrency", "4"
end

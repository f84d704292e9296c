# Sidekiq. The `sidekiq` command loads this file as a worker, and `ruby` runs it as a producer.
require "sidekiq"

connection = { url: "redis://127.0.0.1:#{ENV.fetch("PORT")}/0" }
Redis.silence_deprecations = true
Sidekiq.configure_client { |config| config.redis = connection }
Sidekiq.configure_server do |config|
  config.redis = connection
  config.options[:poll_interval_average] = 0.5
end

def report(event, value)
  File.write("events", "#{event} #{ENV.fetch("NAME")} #{value}\n", mode: "a")
end

class Job
  include Sidekiq::Worker

  def perform(job)
    if job.start_with?("stuck") && File.exist?("trap")
      File.delete("trap")
      report("stuck", job)
      sleep
    end

    report("done", job)
  end
end

unless Sidekiq.server?
  $stdin.each_line(chomp: true) do |job|
    job.start_with?("awaited") ? Job.perform_in(0.2, job) : Job.perform_async(job)
    report("enqueued", job)
  rescue Redis::BaseError => error
    warn error.inspect
    report("refused", job)
  ensure
    sleep ENV.fetch("PAUSE").to_f
  end
end

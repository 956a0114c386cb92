<?php
// php symfony.php PORT enqueue JOB [DELAY_S] | work NAME | failed
// It prints what happens. The job "long" ends with a line of input.

require 'Symfony/Component/EventDispatcher/autoload.php';
require 'Symfony/Component/Messenger/autoload.php';
require 'Symfony/Component/Messenger/Bridge/Redis/autoload.php';

use Symfony\Component\EventDispatcher\EventDispatcher;
use Symfony\Component\Messenger\Bridge\Redis\Transport\{Connection, RedisTransport};
use Symfony\Component\Messenger\Event\WorkerRunningEvent;
use Symfony\Component\Messenger\EventListener\SendFailedMessageForRetryListener;
use Symfony\Component\Messenger\EventListener\SendFailedMessageToFailureTransportListener;
use Symfony\Component\Messenger\Handler\HandlersLocator;
use Symfony\Component\Messenger\Middleware\HandleMessageMiddleware;
use Symfony\Component\Messenger\Retry\MultiplierRetryStrategy;
use Symfony\Component\Messenger\Stamp\DelayStamp;
use Symfony\Component\Messenger\{Envelope, MessageBus, Worker};

class Job
{
    public function __construct(public string $name) {}
}

class Always implements Psr\Container\ContainerInterface
{
    public function __construct(private object $service) {}
    public function get(string $id) { return $this->service; }
    public function has(string $id): bool { return true; }
}

function transport(string $stream, string $consumer = 'consumer'): RedisTransport
{
    $dsn = "redis://:SECRET@127.0.0.1:{$GLOBALS['argv'][1]}/$stream/symfony/$consumer";
    return new RedisTransport(Connection::fromDsn($dsn, ['delete_after_ack' => true]));
}

function handle(Job $job): void
{
    static $attempts = [];
    $attempt = $attempts[$job->name] = ($attempts[$job->name] ?? 0) + 1;
    echo "start $job->name\n";
    if ($job->name === 'long') {
        fgets(STDIN);
    }
    if ($job->name === 'poison') {
        exit(1);
    }
    if ($job->name === 'broken' || ($job->name === 'flaky' && $attempt === 1)) {
        throw new RuntimeException('no luck');
    }
    echo "done $job->name\n";
}

function work(string $name): void
{
    $jobs = transport('messages', $name);
    $events = new EventDispatcher();
    $events->addSubscriber(new SendFailedMessageForRetryListener(
        new Always($jobs), new Always(new MultiplierRetryStrategy(1, 10))
    ));
    $events->addSubscriber(new SendFailedMessageToFailureTransportListener(
        new Always(transport('failed'))
    ));
    $events->addListener(WorkerRunningEvent::class, function ($event) {
        static $wasIdle = false;
        if ($event->isWorkerIdle() && !$wasIdle) {
            echo "idle\n";
        }
        $wasIdle = $event->isWorkerIdle();
    });
    $handlers = new HandlersLocator([Job::class => ['handle']]);
    $bus = new MessageBus([new HandleMessageMiddleware($handlers)]);
    (new Worker(['jobs' => $jobs], $bus, $events))->run(['sleep' => 50_000]);
}

if ($argv[2] === 'enqueue') {
    $delay = new DelayStamp(1000 * ($argv[4] ?? 0));
    transport('messages')->send(new Envelope(new Job($argv[3]), [$delay]));
} elseif ($argv[2] === 'work') {
    work($argv[3]);
} else {
    foreach (transport('failed')->get() as $envelope) {
        echo "failed {$envelope->getMessage()->name}\n";
    }
}

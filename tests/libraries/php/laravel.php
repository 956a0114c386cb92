<?php
// php laravel.php PORT enqueue JOB [DELAY_S] | work RETRY_AFTER_S
// It prints what happens. The job "long" ends with a line of input.

error_reporting(E_ALL & ~E_DEPRECATED);
require 'Illuminate/autoload.php';

use Illuminate\Config\Repository;
use Illuminate\Contracts\Debug\ExceptionHandler;
use Illuminate\Contracts\Queue\ShouldQueue;
use Illuminate\Foundation\Application;
use Illuminate\Queue\{InteractsWithQueue, WorkerOptions};

class Job implements ShouldQueue
{
    use InteractsWithQueue;

    public $tries = 2;

    public function __construct(public string $name) {}

    public function handle(): void
    {
        echo "start $this->name\n";
        if ($this->name === 'long') {
            fgets(STDIN);
        }
        if ($this->name === 'broken' || ($this->name === 'flaky' && $this->attempts() === 1)) {
            throw new DomainException('no luck');
        }
        echo "done $this->name\n";
    }

    public function failed(): void
    {
        echo "failed $this->name\n";
    }
}

// The worker would swallow an error of the server.
class ExitIfUnexpected extends Illuminate\Foundation\Exceptions\Handler
{
    public function report(Throwable $error)
    {
        if (!$error instanceof DomainException) {
            exit("$error\n");
        }
    }
}

$app = new Application();
$app->instance('config', new Repository([
    'database' => ['redis' => [
        'client' => 'phpredis',
        'default' => ['host' => '127.0.0.1', 'port' => $argv[1], 'password' => 'SECRET'],
    ]],
    'queue' => ['default' => 'redis', 'connections' => ['redis' => [
        'driver' => 'redis',
        'queue' => 'default',
        'retry_after' => (int) $argv[3],
        'block_for' => 1,
    ]]],
]));
$app->singleton(ExceptionHandler::class, ExitIfUnexpected::class);
$app->register(Illuminate\Bus\BusServiceProvider::class);
$app->register(Illuminate\Redis\RedisServiceProvider::class);
$app->register(Illuminate\Queue\QueueServiceProvider::class);

if ($argv[2] === 'work') {
    $app['queue.worker']->daemon('redis', 'default', new WorkerOptions(sleep: 0));
} elseif (isset($argv[4])) {
    $app['queue']->later((int) $argv[4], new Job($argv[3]));
} else {
    $app['queue']->push(new Job($argv[3]));
}

<?php
// Checks p2pcache with Symfony's cache. Argument: the HOST:PORT of --memcached.

use Symfony\Component\Cache\Adapter\MemcachedAdapter;

require 'Symfony/Component/Cache/autoload.php';

$cache = new MemcachedAdapter(MemcachedAdapter::createConnection("memcached://$argv[1]"), 'app', 60);

$calls = 0;
$compute = function () use (&$calls): array {
    $calls++;
    return ['a' => [1, 'ü']];
};
foreach ([1, 2] as $_) {
    if ($cache->get('key', $compute) !== ['a' => [1, 'ü']]) {
        fwrite(STDERR, "another value came back\n");
        exit(1);
    }
}
if ($calls !== 1 || $cache->hasItem('missing') || !$cache->deleteItem('key') || $cache->hasItem('key')) {
    fwrite(STDERR, "a key is missing, or is there without reason; $calls calls\n");
    exit(1);
}

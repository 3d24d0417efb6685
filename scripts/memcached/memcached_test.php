<?php
// Checks p2pcache with PHP's extension memcached, which Laravel and Symfony use.
// Arguments: text or binary, and the HOST:PORT of --memcached.
// It logs in with MEMCACHE_USERNAME and MEMCACHE_PASSWORD, if they are set.

function check(bool $holds, string $what): void {
    if (!$holds) {
        fwrite(STDERR, "$what\n");
        exit(1);
    }
}

[$host, $port] = explode(':', $argv[2]);
$cache = new Memcached();
$cache->addServer($host, (int) $port);
if ($argv[1] === 'binary') {
    $cache->setOption(Memcached::OPT_BINARY_PROTOCOL, true);
}
if (getenv('MEMCACHE_USERNAME')) {
    $cache->setSaslAuthData(getenv('MEMCACHE_USERNAME'), getenv('MEMCACHE_PASSWORD'));
}
// A set comes first, because libmemcached reports a refused login for neither a flush nor a get.
check($cache->set('first', 1), 'the first set: ' . $cache->getResultMessage());
check($cache->flush() && $cache->get('first') === false, 'flush');

check($cache->set('key', ['a' => [1, 2.5, null]]) && $cache->get('key') === ['a' => [1, 2.5, null]], 'set and get');
check($cache->get('missing') === false && $cache->getResultCode() === Memcached::RES_NOTFOUND, 'a missing key');
check($cache->setMulti(['a' => 1, 'b' => 'two']) && $cache->getMulti(['a', 'x', 'b']) === ['a' => 1, 'b' => 'two'], 'many keys');
check(!$cache->add('key', 1) && $cache->add('new', 1), 'add');
$item = $cache->get('a', null, Memcached::GET_EXTENDED);
check($cache->cas($item['cas'], 'a', 2) && !$cache->cas($item['cas'], 'a', 3), 'cas');
check($cache->increment('a', 5) === 7 && $cache->decrement('a', 2) === 5, 'increment and decrement');
check($cache->touch('a', 100) && !$cache->touch('missing', 100), 'touch');
$large = str_repeat(implode('', array_map('chr', range(0, 255))), 4000);
$cache->setOption(Memcached::OPT_COMPRESSION, false);
check($cache->set('large', $large) && $cache->get('large') === $large, 'a large value');
check($cache->delete('a') && !$cache->delete('a'), 'delete');
check($cache->set('short', 1, 1), 'set with an expiry time');
for ($end = time() + 10; $cache->get('short') !== false; usleep(50000)) {
    check(time() < $end, 'expiry');
}
check(is_array($cache->getStats()), 'stats');
check(preg_match('/^1\.\d+\.\d+$/', $cache->getVersion()[$argv[2]]) === 1, 'version');
// libmemcached lists keys only in the text protocol.
check($argv[1] === 'binary' ? $cache->getAllKeys() === false : is_array($cache->getAllKeys()), 'getAllKeys');
check($cache->get('new') === 1, 'a get after getAllKeys');

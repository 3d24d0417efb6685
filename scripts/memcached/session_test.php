<?php
// Increments a counter in a PHP session, in one request after the other, and prints each new value.
// Arguments: the number of requests, and the HOST:PORT of --memcached.
// By default, the handler speaks binary and locks the session.

ini_set('session.save_handler', 'memcached');
ini_set('session.save_path', $argv[2]);
ob_start(); // PHP starts no session after the first output

// A request gives up if the lock stays taken for 0.75 s. It has changed nothing, and is repeated.
// Every other warning is a failure.
$gaveUp = false;
set_error_handler(function (int $level, string $message) use (&$gaveUp): bool {
    $gaveUp = $gaveUp || str_contains($message, 'Unable to clear session lock record');
    return $gaveUp || throw new ErrorException($message);
});

for ($left = (int) $argv[1]; $left > 0; $gaveUp = false) {
    session_id('shared');
    if (!session_start()) {
        continue;
    }
    $count = ($_SESSION['count'] ?? 0) + 1;
    usleep(2000); // without the lock, other requests would read the old value meanwhile
    $_SESSION['count'] = $count;
    session_write_close();
    echo "$count\n";
    $left--;
    usleep(5000); // lets another process take the lock
}

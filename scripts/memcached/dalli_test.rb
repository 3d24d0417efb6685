# Checks p2pcache with Dalli, as Rails uses it. Argument: the HOST:PORT of --memcached.
# Dalli logs in with MEMCACHE_USERNAME and MEMCACHE_PASSWORD, if they are set.
require 'dalli'

def check(what)
  abort "Dalli #{Dalli::VERSION}: #{what}" unless yield
end

def run(cache)
  cache.flush_all
  check('set and get') { cache.set('key', { a: [1, 'ü'] }) && cache.get('key') == { a: [1, 'ü'] } }
  check('a missing key') { cache.get('missing').nil? }
  cache.set('a', 1)
  cache.set('b', 'two')
  check('many keys') { cache.get_multi('a', 'missing', 'b') == { 'a' => 1, 'b' => 'two' } }
  check('add') { !cache.add('key', 1) && cache.add('new', 1) }
  %w[new missing].each { |key| cache.replace(key, 2) } # Dalli 3.0 returns a number for both
  check('replace') { cache.get_multi('new', 'missing') == { 'new' => 2 } }
  check('cas') { cache.cas('a') { |value| value + 1 } && cache.get('a') == 2 }
  check('incr and decr') { cache.incr('count', 1, 60, 5) == 5 && cache.incr('count', 3) == 8 && cache.decr('count', 9) == 0 }
  check('touch') { cache.touch('a', 100) && cache.gat('a', 100) == 2 }
  check('append') { cache.set('raw', 'x', 0, raw: true) && cache.append('raw', 'y') && cache.get('raw', raw: true) == 'xy' }
  check('a key with a space') { cache.set("with space \u00fc", 1) && cache.get("with space \u00fc") == 1 }
  large = ((0..255).to_a.pack('C*') * 4000).b
  check('a large value') { cache.set('large', large, 0, raw: true) && cache.get('large', raw: true).b == large }
  check('delete') { cache.delete('a') && cache.get('a').nil? }
  cache.multi { 1000.times { |i| cache.set("q#{i}", i) } }
  check('quiet commands') { cache.get('q999') == 999 }
  cache.set('short', 1, 1)
  deadline = Time.now + 10
  sleep 0.05 until cache.get('short').nil? || Time.now > deadline
  check('expiry') { cache.get('short').nil? }
  check('stats') { cache.stats[ARGV[0]]['cmd_get'].to_i.positive? }
end

# On a busy machine, nodes with the race detector need more than Dalli's one second for 1,000 sets.
patient = { socket_timeout: 30 }
run Dalli::Client.new(ARGV[0], patient)
# The meta protocol came with Dalli 3.2, and has no login.
if Gem::Version.new(Dalli::VERSION) >= Gem::Version.new('3.2') && !ENV['MEMCACHE_USERNAME']
  run Dalli::Client.new(ARGV[0], patient.merge(protocol: :meta))
end

// A real cluster of processes, an origin for it, and callers.
import {spawn} from 'node:child_process';
import {createServer, request as forward} from 'node:http';
import {once} from 'node:events';
import {createInterface} from 'node:readline';

// startOrigin serves every key, after some milliseconds, and the awkward key with a value that would harm a careless page.
export async function startOrigin(awkward) {
  const server = createServer((request, response) => {
    const key = decodeURIComponent(request.url.slice(1));
    setTimeout(() => response.end(awkward[key] ?? 'value of ' + key + ' '.repeat(key.length * 97 % 3000)), 2 + key.length % 7);
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  return server;
}

// startFailingOrigin answers every request with the status 500.
export async function startFailingOrigin() {
  const server = createServer((_, response) => response.writeHead(500).end());
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  return server;
}

// startProxy serves a member under a path prefix. outside collects the paths of all other requests,
// and replies what the member has answered.
export async function startProxy(prefix, member) {
  const outside = [], replies = [];
  const server = createServer((request, response) => {
    if (request.url !== prefix && !request.url.startsWith(prefix + '/')) {
      outside.push(request.url);
      response.writeHead(404).end();
      return;
    }
    const options = {path: request.url.slice(prefix.length) || '/', method: request.method, headers: request.headers};
    const upstream = forward(`http://${member}`, options, reply => {
      replies.push({method: request.method, path: options.path, hasPassword: /^Basic /.test(request.headers.authorization), status: reply.statusCode});
      reply.pipe(response.writeHead(reply.statusCode, reply.rawHeaders));
    });
    request.pipe(upstream.on('error', () => response.destroy()));
  });
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  return {listen: `127.0.0.1:${server.address().port}`, outside, replies, close: () => { server.close(); server.closeAllConnections(); }};
}

// startNode starts a process and waits until it says that it is ready.
export async function startNode(binary, name, args) {
  const anyPort = args.includes('--listen') ? [] : ['--listen', '127.0.0.1:0'];
  const child = spawn(binary, ['serve', '--name', name, ...anyPort, '--gossip', '127.0.0.1:0', ...args], {stdio: ['ignore', 'pipe', 'pipe']});
  let logs = '';
  child.stderr.on('data', text => { logs += text; });
  const exited = once(child, 'exit');
  const [line] = await Promise.race([once(createInterface(child.stdout), 'line'), exited.then(() => { throw new Error(`${name} did not start:\n${logs}`); })]);
  const {listen, gossip} = /listen=(?<listen>\S+) gossip=(?<gossip>\S+)/.exec(line).groups;
  return {name, listen, gossip, child, exited, logs: () => logs};
}

// callers get keys through the nodes until stopped, popular ones often. Now and then they write.
export function startCallers(nodes, group) {
  let stopped = false;
  const call = async node => {
    while (!stopped) {
      const rank = Math.floor(Math.pow(Math.random(), -1.1)) % 3000;
      try {
        await (await fetch(`http://${node.listen}/_gocache/${group}/user%3A${rank}`)).arrayBuffer();
        if (Math.random() < 0.1) {
          const url = `http://${node.listen}/_gocache/${group}/visit%3A${rank}`;
          await (await fetch(url, {method: 'PUT', body: 'now'})).arrayBuffer();
        }
      } catch { // killed: a caller would go to another node
        await new Promise(resolve => setTimeout(resolve, 100));
      }
      await new Promise(resolve => setTimeout(resolve, Math.random() * 4));
    }
  };
  const all = nodes.flatMap(node => [call(node), call(node)]);
  return async () => { stopped = true; await Promise.allSettled(all); };
}

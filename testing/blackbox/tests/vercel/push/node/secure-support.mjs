// Fixtures for secure.test.mjs: a private CA, a server with TLS and access keys, and an OIDC issuer.

import assert from 'node:assert/strict'
import { execFile, execFileSync, spawn } from 'node:child_process'
import { X509Certificate, generateKeyPairSync, randomBytes, sign } from 'node:crypto'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer } from 'node:https'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { buffer } from 'node:stream/consumers'
import tls from 'node:tls'
import { promisify } from 'node:util'
import { PollingQueueClient, QueueClient } from '@vercel/queue'
import { directory } from './millpond.mjs'
import { Seen } from './seen.mjs'

// Each temporary directory and server registers an exit listener.
process.setMaxListeners(100)

export const run = promisify(execFile)

/** The environment for child processes, without variables that would reconfigure the server or a client. */
export const inherited = Object.fromEntries(
  Object.entries(process.env).filter(([name]) => !/^(MILLPOND|VERCEL|NODE)_/.test(name))
)

/** Creates a key and a certificate in a new directory. Requires only the `openssl` command. */
function createCertificate (name, extensions, signer = []) {
  const path = directory()
  const [certFile, keyFile] = [join(path, 'cert.pem'), join(path, 'key.pem')]
  execFileSync('openssl', [
    'req', '-x509', '-config', '/dev/null', '-subj', `/CN=${name}`, '-days', '2',
    '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-keyout', keyFile, '-out', certFile,
    ...extensions.flatMap((extension) => ['-addext', extension]), ...signer
  ], { stdio: 'pipe' })
  const [cert, key] = [readFileSync(certFile), readFileSync(keyFile)]
  return { certFile, keyFile, cert, key, fingerprint: new X509Certificate(cert).fingerprint256 }
}

/** Creates a CA. Its `issue()` returns a new server certificate for 127.0.0.1. */
export function createAuthority (name) {
  const own = createCertificate(name, ['basicConstraints=critical,CA:TRUE', 'keyUsage=critical,keyCertSign'])
  const extensions = ['subjectAltName=IP:127.0.0.1', 'extendedKeyUsage=serverAuth']
  const signer = ['-CA', own.certFile, '-CAkey', own.keyFile]
  return { ...own, issue: () => createCertificate('127.0.0.1', extensions, signer) }
}

export const authority = createAuthority('Millpond test CA')

// Makes `fetch` trust the CA, with verification still on. Node reads NODE_EXTRA_CA_CERTS only at startup, before
// the CA exists.
tls.setDefaultCACertificates([authority.cert])

let schemas = 0

function storeFlags () {
  const database = process.env.MILLPOND_TEST_STORE ?? ''
  if (!/^postgres(ql)?:/.test(database)) return ['--data-dir', join(directory(), 'data')]
  const schema = `millpond_test_${Date.now()}_${process.pid}_${schemas++}`
  return ['--database-url', database, '--database-schema', schema]
}

/** A server on its own store that serves TLS, requires a credential and trusts the private CA. */
export class SecureServer {
  adminKey = randomBytes(32).toString('hex')
  certificate = authority.issue()
  /** The lines of stderr. */
  log = new Seen()
  #child
  #closed

  async start (...flags) {
    const { certFile, keyFile } = this.certificate
    const args = [
      'serve', '--listen', '127.0.0.1:0', ...storeFlags(),
      '--tls-cert', certFile, '--tls-key', keyFile, '--ca-file', authority.certFile, ...flags
    ]
    const env = { ...inherited, MILLPOND_ADMIN_KEY: this.adminKey }
    this.#child = spawn(process.env.MILLPOND_BIN, args, { env, stdio: ['ignore', 'pipe', 'pipe'] })
    process.on('exit', () => this.#child.kill('SIGKILL'))
    this.#closed = once(this.#child, 'close')
    createInterface({ input: this.#child.stderr }).on('line', (line) => this.log.push(line))
    for await (const line of createInterface({ input: this.#child.stdout })) {
      this.url = line.match(/^listening on (https:.*)$/)?.[1]
      assert.ok(this.url, line)
      return this
    }
    await this.#closed
    assert.fail(`the server exited during startup: ${this.log.join('\n')}`)
  }

  async stop () {
    this.#child.kill('SIGTERM')
    assert.deepEqual(await this.#closed, [0, null])
  }

  /** Runs the CLI with a key, or without one if `key` is undefined. Returns its stdout. */
  async command (key, ...args) {
    const env = { ...inherited, MILLPOND_URL: this.url, MILLPOND_CA_FILE: authority.certFile, MILLPOND_API_KEY: key }
    return (await run(process.env.MILLPOND_BIN, args, { env })).stdout
  }

  createEnvironment (name) {
    return this.command(this.adminKey, 'environment', 'create', name)
  }

  /** Returns the output of `key create --json`. */
  async createKey (scopes, ...flags) {
    return JSON.parse(await this.command(this.adminKey, 'key', 'create', '--scope', scopes, '--json', ...flags))
  }

  async createTrigger (topic, group, target) {
    const response = await fetch(`${this.url}/v1/triggers?trigger_id=${topic}`, {
      method: 'POST',
      headers: { authorization: `Bearer ${this.adminKey}`, 'content-type': 'application/json' },
      body: JSON.stringify({ topic, group, target })
    })
    assert.ok(response.ok, await response.text())
  }

  #options (token, options) {
    return { region: 'iad1', token, deploymentId: null, resolveBaseUrl: () => new URL(this.url), ...options }
  }

  client (token, options) {
    return new QueueClient(this.#options(token, options))
  }

  poller (token, options) {
    return new PollingQueueClient(this.#options(token, options))
  }

  /** Returns the fingerprint of the certificate that a new connection sees. */
  async fingerprint () {
    const socket = tls.connect({ host: '127.0.0.1', port: Number(new URL(this.url).port) })
    await once(socket, 'secureConnect')
    const { fingerprint256 } = socket.getPeerCertificate()
    socket.destroy()
    return fingerprint256
  }
}

/** Serves `handler(request, response, body)` over HTTPS on loopback. */
export async function serveHttps (handler, { cert, key } = authority.issue()) {
  const [statuses, handshakeErrors] = [new Seen(), new Seen()]
  const server = createServer({ cert, key }, async (request, response) => {
    await handler(request, response, await buffer(request))
    statuses.push(response.statusCode)
  })
  server.on('tlsClientError', ({ code }) => handshakeErrors.push(code))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const close = () => server.close().closeAllConnections()
  return { url: `https://127.0.0.1:${server.address().port}`, statuses, handshakeErrors, close }
}

export const rsaKeys = () => generateKeyPairSync('rsa', { modulusLength: 2048 })

/** Encodes a JWT. `signer` receives the signing input and returns the signature's bytes. */
export function jwt (header, claims, signer) {
  const input = [header, claims].map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.')
  return `${input}.${signer(Buffer.from(input)).toString('base64url')}`
}

/** An OIDC issuer on loopback, with a discovery document and one RS256 key. */
export class Issuer {
  kid = 'test-key'
  keys = rsaKeys()
  jwks = { keys: [{ ...this.keys.publicKey.export({ format: 'jwk' }), kid: this.kid, alg: 'RS256', use: 'sig' }] }
  /** The paths that were requested. */
  requested = []

  async start () {
    const { url, close } = await serveHttps((request, response) => {
      this.requested.push(request.url)
      const document = {
        '/.well-known/openid-configuration': { issuer: url, jwks_uri: `${url}/keys` },
        '/keys': this.jwks
      }[request.url]
      response.writeHead(document ? 200 : 404, { 'content-type': 'application/json' })
      response.end(JSON.stringify(document ?? {}))
    })
    return Object.assign(this, { url, close })
  }

  sign (claims, privateKey = this.keys.privateKey) {
    return jwt({ alg: 'RS256', typ: 'JWT', kid: this.kid }, claims, (input) => sign('sha256', input, privateKey))
  }
}

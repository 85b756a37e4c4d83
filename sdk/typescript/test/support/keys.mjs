import assert from 'node:assert/strict'

import { startServer } from './server.mjs'

/** Starts a server that requires keys. `createKey` takes the body of `POST /v1/keys`, and returns the secret. */
export async function startSecuredServer(options) {
  const adminKey = 'the-admin-key-of-a-test'
  const server = await startServer({
    ...options,
    env: { MILLPOND_ADMIN_KEY: adminKey, MILLPOND_LOG: 'error,millpond_audit=off' }
  })
  async function createKey(fields) {
    const headers = { authorization: `Bearer ${adminKey}`, 'content-type': 'application/json' }
    const response = await fetch(`${server.url}/v1/keys`, { method: 'POST', headers, body: JSON.stringify(fields) })
    const key = await response.json()
    assert.ok(response.ok, key.detail)
    return key.secret
  }
  return { ...server, adminKey, createKey }
}

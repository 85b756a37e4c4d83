import assert from 'node:assert/strict'
import { test } from 'node:test'

import { errorText } from '../dist/base/error-text.js'
import { toFailureOutput, toOutput } from '../dist/pg-boss/job-mapping.js'
import { storedError } from '../dist/base/stored-error.js'

const CREDENTIALS = {
  headers: { Authorization: 'Basic hunter2', 'X-Api-Key': 'hunter2', 'set-cookie': ['id=hunter2'] },
  auth: { username: 'app', password: 'hunter2' },
  url: 'postgres://app:hunter2@db/shop?sslmode=require&access_token=hunter2',
  data: '{"grant":"code","client_secret":"hunter2"}',
  _header: 'GET / HTTP/1.1\r\nAuthorization: Basic hunter2\r\nHost: api\r\n',
  rawHeaders: ['Cookie', 'id=hunter2', 'Host', 'api'],
  note: 'sent Bearer hunter2hunter2hunter2'
}

test('no stored error has credentials, wherever the error holds them', () => {
  const errors = [
    Object.assign(new Error('request failed'), { config: CREDENTIALS }),
    Object.assign(new Error('request failed'), {
      toJSON: () => ({ message: 'request failed', config: CREDENTIALS })
    }),
    new Error('request failed', { cause: new Error(CREDENTIALS.url) }),
    new Error('request failed', { cause: { auth: { pass: 'hunter2' }, ...CREDENTIALS.headers } }),
    { message: 'request failed', auth: { pass: 'hunter2' } },
    new AggregateError([Object.assign(new Error('request failed'), CREDENTIALS)]),
    { message: 'request failed', url: CREDENTIALS.url, password: 'hunter2' },
    `request failed: ${CREDENTIALS.url}`
  ]
  for (const error of errors) {
    for (const store of [storedError, toFailureOutput, errorText]) {
      const text = JSON.stringify(store(error))
      assert.match(text, /request failed/)
      assert.doesNotMatch(text, /hunter2/)
    }
  }
})

test('redaction keeps the rest of an error, and leaves results alone', () => {
  const error = Object.assign(new Error('Bearer token is missing: see https://api:8443/a@b'), {
    status: 401,
    ...CREDENTIALS
  })
  const { message, status, url, rawHeaders } = storedError(error)
  assert.deepEqual(
    [message, status, url, rawHeaders],
    [
      error.message,
      401,
      'postgres://app:[redacted]@db/shop?sslmode=require&access_token=[redacted]',
      ['Cookie', '[redacted]', 'Host', 'api']
    ]
  )
  assert.deepEqual(toOutput({ token: 'issued' }), { token: 'issued' })
})

test('an error with a getter that throws keeps its message', () => {
  const error = Object.defineProperty(new Error('upstream'), 'body', { enumerable: true, get: assert.fail })
  assert.equal(storedError(error).message, 'upstream')
})

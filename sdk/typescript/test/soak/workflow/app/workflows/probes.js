// Workflows whose steps ask the test what to do.

import { createHook, getWritable, sleep } from 'workflow'

async function visit(name) {
  'use step'
  const response = await fetch(`${process.env.TEST_URL}/${name}`, { method: 'POST', body: process.env.PORT })
  const { error, blockMs = 0 } = await response.json()
  if (error) throw new Error(error)
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, blockMs)
  return name
}

export async function steps() {
  'use workflow'
  return [await visit('first'), await visit('second'), await visit('third')]
}

export async function nap(duration) {
  'use workflow'
  const first = await visit('first')
  await sleep(duration)
  return [first, await visit('second')]
}

export async function parallel(names) {
  'use workflow'
  return Promise.all(names.map((name) => visit(name)))
}

export async function fanOut(names) {
  'use workflow'
  await visit('first')
  return Promise.all(names.map((name) => visit(name)))
}

export async function branches(names) {
  'use workflow'
  return Promise.all(names.map(async (name) => visit(`${await visit(name)}2`)))
}

async function write(chunk) {
  'use step'
  const writer = getWritable().getWriter()
  await (chunk === undefined ? writer.close() : writer.write(chunk))
  writer.releaseLock()
}

export async function streamed() {
  'use workflow'
  await write('before')
  await visit('first')
  await write('after')
  await write()
}

export async function race() {
  'use workflow'
  return Promise.race([visit('slow'), sleep('1s').then(() => 'timeout')])
}

export async function hooked(token) {
  'use workflow'
  return visit(await createHook({ token }))
}

export async function echo(value) {
  'use workflow'
  return value
}

// The providers of docs/guides/use-nestjs.md in a real NestJS application. Decorators are called as functions.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Millpond } from 'millpond'

import { Inject, Module, NestFactory } from './support/runners/nestjs.mjs'
import { startServer } from './support/server.mjs'
import { eventually } from './support/wait.mjs'

test('an application that is created without init checks waiting jobs, and starts no worker', async (t) => {
  const server = await startServer()
  t.after(() => server.stop())
  class Jobs extends Millpond {
    constructor() {
      super({ url: server.url })
    }

    async onApplicationBootstrap() {
      this.running = await this.work({ handleSignals: false })
    }

    async onModuleDestroy() {
      await this.running?.stop()
    }

    async onApplicationShutdown() {
      await this.close()
    }
  }
  async function withRelease(version, use) {
    class Orders {
      constructor(jobs) {
        this.checkout = jobs.workflow('checkout', { version }, (_, job) => job.receiveSignal('shipped'))
      }
    }
    class AppModule {}
    Inject(Jobs)(Orders, undefined, 0)
    Module({ providers: [Jobs, Orders] })(AppModule)
    const app = await NestFactory.create(AppModule, { logger: false })
    await use(app, app.get(Orders)).finally(() => app.close())
  }

  await withRelease(2, async (app, { checkout }) => {
    await app.init()
    const handle = await checkout.enqueue()
    await eventually('it waits', async () => (await handle.get()).waitingFor?.kind === 'wait')
  })
  for (const [version, kinds] of [
    [3, []],
    [1, ['undeclared']]
  ]) {
    await withRelease(version, async (app) => {
      const { checked, problems } = await app.get(Jobs).checkWaitingJobs()
      assert.deepEqual([checked, problems.map(({ kind }) => kind), app.get(Jobs).running], [1, kinds, undefined])
    })
  }
})

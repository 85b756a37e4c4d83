/** Builds the `env` argument of the handlers. */

import { DATABASE_BINDING } from '../../database.js'
import type { HostMethods, RuntimeSettings } from '../protocol.js'
import { createBinding } from './binding.js'
import { createDatabase } from './database.js'

/** Later sources win: `env.db`, the host's environment, `vars`, the file of secrets, and queue bindings. */
export function createEnv(settings: RuntimeSettings, host: HostMethods): object {
  const { vars, producers, secrets, manifest, database } = settings
  const bindings = producers.map((producer) => [
    producer.binding,
    createBinding(producer, (request) => host.send(request))
  ])
  const env: object = { ...vars, ...secrets, ...(Object.fromEntries(bindings) as object) }
  const define = (name: string, descriptor: PropertyDescriptor) => {
    if (!(name in env)) Object.defineProperty(env, name, { configurable: true, ...descriptor })
  }

  for (const [name, value] of Object.entries(process.env)) {
    // These include the host's access key.
    if (value === undefined || name.startsWith('MILLPOND_')) continue
    let reported = false
    define(name, {
      // An app that logs or returns `env` must not reveal the whole environment.
      enumerable: manifest.secrets.includes(name),
      get() {
        if (!reported) host.secretRead(value)
        reported = true
        return value
      },
      set(this: object, value: unknown) {
        Object.defineProperty(this, name, { value, writable: true, enumerable: true, configurable: true })
      }
    })
  }
  for (const [name, key] of Object.entries(manifest.unsupported))
    define(name, { value: placeholder(name, key), writable: true })
  if (manifest.database) define(DATABASE_BINDING, { value: createDatabase(database), writable: true, enumerable: true })
  return env
}

/** Returns an object whose methods throw. It can be passed around, so code that never calls one keeps working. */
function placeholder(name: string, key: string): object {
  return new Proxy(
    {},
    {
      get(target, property): unknown {
        if (typeof property === 'symbol' || property in target || ['then', 'toJSON'].includes(property))
          return Reflect.get(target, property)
        const fail = () => {
          throw new Error(`env.${name}.${property} is not available: Millpond does not provide ${key} bindings`)
        }
        // Data, such as Hyperdrive's `connectionString`, fails when it is converted to text.
        return Object.assign(fail, { [Symbol.toPrimitive]: fail, toJSON: fail })
      }
    }
  )
}

// Resolves this package's libraries for the tests.

import { PrismaPg } from '@prisma/adapter-pg'
import { getPrismaClient } from '@prisma/client/runtime/client'

export { default as postgres } from 'postgres'

const COMPILER = '@prisma/client/runtime/query_compiler_fast_bg.postgresql'

/** Returns the client that `prisma generate` writes for a schema without models, which saves installing the CLI. */
export function prismaClient(connectionString) {
  const PrismaClient = getPrismaClient({
    previewFeatures: [],
    clientVersion: '7.10.1',
    activeProvider: 'postgresql',
    inlineSchema: 'datasource db {\n  provider = "postgresql"\n}\n',
    runtimeDataModel: { models: {}, enums: {}, types: {} },
    parameterizationSchema: { strings: [], graph: 'AAAA' },
    compilerWasm: {
      getRuntime: () => import(`${COMPILER}.mjs`),
      async getQueryCompilerWasmModule() {
        const { wasm } = await import(`${COMPILER}.wasm-base64.mjs`)
        return new WebAssembly.Module(Buffer.from(wasm, 'base64'))
      },
      importName: './query_compiler_fast_bg.js'
    }
  })
  return new PrismaClient({ adapter: new PrismaPg({ connectionString }) })
}

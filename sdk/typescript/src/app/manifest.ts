/**
 * The parts of a config file for which a version has no field. They are stored in a comment of the bundle, so that
 * they are deployed and rolled back with the code. The bundle of an app that needs none has no such comment.
 */

const MARKER = '\n//# millpondManifest='
const SOURCE_MAP = '\n//# sourceMappingURL='

export interface Manifest {
  /** The cron triggers, as the config file has them. */
  crons: string[]
  /** The config key of each binding that throws when it is used, by the binding's name. */
  unsupported: Record<string, string>
  /** The names in `secrets.required`. */
  secrets: string[]
  /** Whether the app gets `env.db`. It is never false, which would change the bundles of other apps. */
  database?: true
}

/** Adds the comment before that of the source map, which must be the last line. */
export function withManifest(bundle: string, manifest: Manifest): string {
  const { crons, unsupported, secrets, database } = manifest
  if (!database && crons.length + Object.keys(unsupported).length + secrets.length === 0) return bundle
  const index = bundle.lastIndexOf(SOURCE_MAP)
  const encoded = Buffer.from(JSON.stringify(manifest)).toString('base64')
  return bundle.slice(0, index) + MARKER + encoded + bundle.slice(index)
}

export function withoutSourceMap(bundle: string): string {
  return bundle.slice(0, bundle.lastIndexOf(SOURCE_MAP))
}

export function readManifest(bundle: string): Manifest {
  const empty: Manifest = { crons: [], unsupported: {}, secrets: [] }
  const [start, end] = [bundle.lastIndexOf(MARKER), bundle.lastIndexOf(SOURCE_MAP)]
  const encoded = bundle.slice(start + MARKER.length, end)
  if (start < 0 || !/^[\w+/=]+$/.test(encoded)) return empty
  try {
    return { ...empty, ...(JSON.parse(Buffer.from(encoded, 'base64').toString()) as Partial<Manifest>) }
  } catch {
    // The HTTP API accepts any text as a bundle.
    return empty
  }
}

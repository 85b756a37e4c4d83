/** Makes the stack traces of a bundle point to the project's files. */

import { resolve, sep } from 'node:path'
import { pathToFileURL } from 'node:url'

const MARKER = '\n//# sourceMappingURL=data:application/json;base64,'

/** Resolves the paths of the inline source map against `directory`, instead of the bundle's temporary one. */
export function withSourceRoot(bundle: string, directory: string): string {
  const index = bundle.lastIndexOf(MARKER)
  const encoded = bundle.slice(index + MARKER.length)
  if (index < 0 || !/^[\w+/=]+\s*$/.test(encoded)) return bundle
  try {
    const map = JSON.parse(Buffer.from(encoded, 'base64').toString()) as object
    const sourceRoot = pathToFileURL(resolve(directory) + sep).href
    return bundle.slice(0, index) + MARKER + Buffer.from(JSON.stringify({ ...map, sourceRoot })).toString('base64')
  } catch {
    // Node ignores an invalid source map too.
    return bundle
  }
}

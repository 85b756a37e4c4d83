// A process that connects with the JSON options in its argument, prints a line, and stays until stdin closes.

import { Millpond } from 'millpond'

await Millpond.connect(JSON.parse(process.argv[2]))
console.log('connected')
process.stdin.resume()

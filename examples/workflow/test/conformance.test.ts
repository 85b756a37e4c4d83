import { createTestSuite } from '@workflow/world-testing'

createTestSuite('./world/index.ts')

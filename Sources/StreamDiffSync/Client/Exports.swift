// Other modules' types in the supported API, so that `import StreamDiffSync` is enough.
@_exported import struct StreamDiffCore.Digest
@_exported import enum StreamDiffCore.KeyspaceKind
@_exported import struct StreamDiffCore.KeyspaceName
@_exported import struct StreamDiffCore.LogIndex
@_exported import struct StreamDiffTransport.TLSError
@_exported import struct StreamDiffTransport.TLSFiles
@_exported import struct StreamDiffCore.MerkleProof
@_exported import struct StreamDiffCore.CutoverLimits
@_exported import struct StreamDiffCore.MigrationGate
@_exported import enum StreamDiffCore.MigrationPhase
@_exported import struct StreamDiffCore.MigrationPlan
@_exported import enum StreamDiffCore.MigrationSide
@_exported import struct StreamDiffCore.MigrationStatus
@_exported import struct StreamDiffCore.SnapshotInfo
@_exported import struct StreamDiffCore.SnapshotLease
@_exported import struct StreamDiffCore.SnapshotManifest
@_exported import struct StreamDiffCore.SnapshotStatus

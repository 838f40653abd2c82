/// What the files of a data directory hold, in bytes on disk. A file with several names counts once, for the first of state, log
/// and snapshots.
package struct DirectorySpace: Hashable, Sendable {
  /// The sizes from which the state's share is divided.
  package struct Reading: Hashable, Sendable {
    /// The tables, blob files and packs of the state, and the packs among them.
    package var state: UInt64 = 0
    package var packs: UInt64 = 0
    /// The current pieces in packs, as stored and before compression.
    package var livePacked: UInt64 = 0
    package var livePackedPlain: UInt64 = 0
    /// The pieces of old versions in packs, as stored and before compression. A piece that is also current counts as content.
    package var historyPacked: UInt64 = 0
    package var historyPackedPlain: UInt64 = 0
    /// Replaced values in blob files.
    package var blobGarbage: UInt64 = 0
    /// The keys, values and records of all keyspaces before compression, without and with only their histories.
    package var plainContent: UInt64 = 0
    package var plainHistory: UInt64 = 0

    package init() {}
  }

  /// The newest content of all keyspaces.
  package var content: UInt64 = 0
  /// What older versions have saved.
  package var history: UInt64 = 0
  /// Deleted and replaced data that has not been compacted yet.
  package var garbage: UInt64 = 0
  package var log: UInt64 = 0
  package var snapshots: UInt64 = 0
  /// Cached patches, an unfinished repair, and states that were set aside.
  package var other: UInt64 = 0
  /// The part of the garbage that stays until open transfers end.
  package var heldByReaders: UInt64 = 0

  package init() {}

  /// Divides the state. The database does not know its size by keyspace, so its files are divided by the plain sizes.
  package init(_ reading: Reading) {
    let packs = min(reading.packs, reading.state)
    let database = reading.state - packs - min(reading.state - packs, reading.blobGarbage)
    let unpacked = reading.plainContent - min(reading.plainContent, reading.livePackedPlain)
    let unpackedHistory = reading.plainHistory - min(reading.plainHistory, reading.historyPackedPlain)
    let plain = unpacked + unpackedHistory
    let live = min(database, plain)
    let saved = plain == 0 ? 0 : min(live, UInt64(Double(live) * Double(unpackedHistory) / Double(plain)))
    let packedContent = min(reading.livePacked, packs)
    content = packedContent + live - saved
    history = min(reading.historyPacked, packs - packedContent) + saved
    garbage = reading.state - content - history
  }

  package var total: UInt64 { parts.reduce(0) { $0 &+ $1.bytes } }

  package var parts: [(name: String, bytes: UInt64)] {
    [
      ("content", content), ("history", history), ("garbage", garbage), ("log", log),
      ("snapshots", snapshots),
      ("other", other),
    ]
  }
}

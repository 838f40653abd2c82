/// An entry of a directory keyspace, as the `Files` service describes it.
package struct FileInfo: Hashable, Sendable {
  /// The raw values are those of `streamdiff.v1.FileType`.
  package enum Kind: UInt32, Sendable {
    case regular = 1
    case directory, link, pipe, socket, characterDevice, blockDevice
  }

  /// What only an archive records.
  package struct Archive: Hashable, Sendable {
    /// The modification time, since 1970.
    package var seconds: Int64 = 0
    package var nanoseconds: UInt32 = 0
    package var owner: UInt32 = 0
    package var group: UInt32 = 0
    package var device: UInt64 = 0
    /// The first path of the same inode; empty for that path itself.
    package var hardLink: [UInt8] = []

    package init() {}
  }

  /// A directory's path ends in "/", and the top directory's is empty.
  package var path: [UInt8]
  package var kind: Kind
  package var mode: UInt16 = 0
  package var size: UInt64 = 0
  /// The target of a link.
  package var target: [UInt8] = []
  /// The SHA-256 of the record; `nil` for a directory without one.
  package var digest: Digest?
  /// Whether an unfinished push has left a file without some of its pieces, or a directory without its record.
  package var isIncomplete = false
  package var archive: Archive?

  package init(path: [UInt8], kind: Kind) {
    self.path = path
    self.kind = kind
  }
}

/// The state that an answer of the `Files` service shows.
package struct FileView: Hashable, Sendable {
  package var index = LogIndex.zero
  package var history: HistoryID?
  /// `nil` if the keyspace is not versioned.
  package var version: UInt64?
  /// `nil` unless the keyspace is versioned or the request asked for it.
  package var root: Digest?
  package var pushState = PushState.unknown

  package init() {}
}

package import StreamDiffCore
package import StreamDiffWire

/// What a client tells the server about archives in the metadata of a `Sync` call. A stock gRPC client may send nothing.
///
/// A directory keyspace is an archive if it has a record for its top directory. That record is ordinary content, so
/// snapshots, exports, repairs and mirrors carry it, and the root covers it.
package enum ArchiveClaim: String, Sendable {
  /// The sender's content is an archive.
  case yes
  /// The sender's content is not an archive.
  case no
  /// The client only reads, and understands both.
  case either

  private static let name = "streamdiff-archive"

  package init?(_ metadata: Metadata) { self.init(rawValue: metadata[Self.name] ?? "") }

  /// May block.
  init(sending source: any SyncSource, as kind: KeyspaceKind?) throws {
    self = try kind != .plain && source.hasTopRecord() ? .yes : .no
  }

  func added(to metadata: Metadata) -> Metadata {
    Metadata(fields: metadata.fields + [HeaderField(Self.name, rawValue)])
  }

  /// Checks a client's claim against the content of a directory keyspace. May block.
  package static func check(_ claim: ArchiveClaim?, _ hello: Hello, against content: any SyncContent) throws {
    let reason: String
    switch (claim, try content.hasTopRecord()) {
    case (nil, true):
      reason = "is an archive, and the call lacks the metadata \(name)"
    case (.either, true) where hello.role == .receiver || hello.isCompareOnly: return
    case (.no, true), (.either, true):
      reason = "is an archive, and the source is not: choose another keyspace, or drop this one"
    case (.yes, false) where content.tree.count > 0:
      reason = "was created without --archive: choose a new keyspace, or drop this one"
    default: return
    }
    throw SyncProtocolError(.refused, "keyspace \(hello.keyspace) \(reason)")
  }
}

extension SyncContent {
  package func hasTopRecord() throws -> Bool { try hasRecord(of: []) }
}

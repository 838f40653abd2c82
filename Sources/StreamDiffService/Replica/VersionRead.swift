import StreamDiffCore
import StreamDiffStorage
import StreamDiffFiles
import StreamDiffWire

/// The version that a read asks for in its metadata.
struct VersionRead: Sendable {
  static let writeRefusal = GRPCStatus(
    .invalidArgument, "a published version is read-only: send writes without \(VersionMetadata.name)")
  static let snapshotRefusal = GRPCStatus(
    .invalidArgument,
    "a snapshot shows only the version that was the newest at its index, unless \(SnapshotMetadata.version) names another"
  )

  private let name: String
  private let root: String?
  /// Whether it names a version of a snapshot or of a leased view.
  let isInView: Bool

  /// - Returns: `nil` if the call names no version.
  init?(_ metadata: Metadata) {
    guard let name = metadata[VersionMetadata.name] else { return nil }
    self.name = name
    root = metadata[VersionMetadata.root]
    isInView = false
  }

  /// - Returns: `nil` unless the call names a version of a snapshot or of a leased view.
  init?(inView metadata: Metadata) {
    guard let name = metadata[SnapshotMetadata.version] else { return nil }
    self.name = name
    root = nil
    isInView = true
  }

  /// Returns a view in which the keyspace shows this version. Blocks.
  func pin(_ view: StateView, of keyspace: KeyspaceName) throws -> StateView {
    // Clients send a number and its root, which needs no other part of the history.
    if case .number(let number)? = VersionSelector(name), let expected = root.flatMap({ Digest(hex: $0) }),
      let pinned = try view.pinned(to: number, of: keyspace),
      try pinned.version(of: keyspace)?.root == expected
    {
      return pinned
    }
    let version = try VersionHistory(of: keyspace, in: view).version(named: name)
    if let root, Digest(hex: root) != version.root {
      throw GRPCStatus(
        .notFound,
        "\(version.number) of keyspace \(keyspace) has another root than this read expects: the version belongs to "
          + "another keyspace or group, or the keyspace was dropped meanwhile")
    }
    guard let pinned = try view.pinned(to: version.number, of: keyspace) else {
      throw GRPCStatus(.unknownVersion(.number(version.number)), of: keyspace)
    }
    return pinned
  }
}

/// A view for one read of a keyspace, and the version that it shows.
struct ServedView: Sendable {
  let view: StateView
  /// `nil` if the keyspace is not versioned.
  let version: UInt64?
  /// The version's recorded root, which needs no tree.
  let root: Digest?

  /// Blocks.
  init(_ view: StateView, of keyspace: KeyspaceName, at requested: VersionRead?) throws {
    self.view = try requested?.pin(view, of: keyspace) ?? view
    let record = try self.view.version(of: keyspace)
    version = record?.number.rawValue
    root = record?.root
  }

  /// Also builds the version's Merkle tree on `pool`, which may take long for an old version.
  init(withTree view: StateView, of keyspace: KeyspaceName, at requested: VersionRead?, pool: ReadPool)
    async throws
  {
    guard requested != nil || view.isVersioned(keyspace) else {
      self.view = view
      version = nil
      root = nil
      return
    }
    self = try await pool.run {
      let served = try ServedView(view, of: keyspace, at: requested)
      if let record = served.view.keyspace(named: keyspace) { _ = try served.view.tree(of: record) }
      return served
    }
  }
}

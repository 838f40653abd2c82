package import StreamDiffCore
import Synchronization

/// The entries that a scrub has found without a digest record.
///
/// A dirty Merkle leaf is rebuilt from digest records. The root then omits such an entry, and so does a copy that matches the root.
package final class MissingDigests: Sendable {
  static let detail: String = "its digest record is missing"

  /// The latest `Findings.kept` findings.
  private let findings: Mutex<[Finding]> = Mutex([])

  /// Ignores other kinds of damage.
  package func note(_ finding: Finding) {
    guard finding.detail == Self.detail else { return }
    findings.withLock { known in
      if !known.contains(finding) { known.append(finding) }
      if known.count > Findings.kept { known.removeFirst() }
    }
  }

  /// Returns the error for an entry or a deadline that still lacks its record. Blocks, unless nothing was noted.
  ///
  /// It skips versioned keyspaces: a version has a recorded root, with which its readers compare.
  package func damage(in names: [KeyspaceName], of view: StateView) -> StorageError? {
    let known: [Finding] = findings.withLock { $0 }
    guard !known.isEmpty else { return nil }
    for keyspace in view.stored.keyspaces {
      let owner: KeyspaceName = keyspace.name.deadlinesOwner ?? keyspace.name
      guard names.contains(owner), !view.isVersioned(owner) else { continue }
      for finding in known where finding.keyspace == keyspace.name.description {
        guard let key = finding.key else { continue }
        if (try? Self.lacksRecord(key, in: keyspace, of: view.stored)) != false { return finding.error }
      }
    }
    return nil
  }

  private static func lacksRecord(_ key: [UInt8], in keyspace: KeyspaceRecord, of view: StoredView) throws
    -> Bool
  {
    let upper: [UInt8]? = key + [0]
    let records: [DigestRecord] = try view.digests(in: keyspace, ranges: [(lower: key, upper: upper)])
    guard records.isEmpty else { return false }
    return try view.get(key, in: keyspace) != nil
  }
}

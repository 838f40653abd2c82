import StreamDiffCore
import Synchronization

/// The version that a round deploys, with the two files in which its publisher speaks to the machines.
final class IncomingVersion: Sendable {
  /// What the latest look at the excluded databases has decided.
  struct Databases: Sendable {
    /// Whether the next tree gets a database with a journal, which must then lose its former name.
    var movesJournal: Bool = false
    /// The locked ones, which the next tree must not get.
    var left: [[UInt8]] = []
  }

  private let decided: Mutex<Databases> = Mutex(Databases())
  private let client: any PullClient
  private let keyspace: KeyspaceName
  private let loaded: Mutex<HoldLifts?> = Mutex(nil)

  /// The application's paths that have held the switch.
  let heldPaths: Mutex<[[UInt8]]> = Mutex([])

  init(of keyspace: KeyspaceName, from client: any PullClient) {
    self.keyspace = keyspace
    self.client = client
  }

  var databases: Databases {
    get { decided.withLock { $0 } }
    set { decided.withLock { $0 = newValue } }
  }

  /// Empty until a hold has called `lifts`.
  var knownLifts: HoldLifts { loaded.withLock { $0 } ?? HoldLifts() }

  /// Reads the file from the source, because the version may not fit on the disk, and a pattern may exclude the file.
  /// - Throws: `.switchHeld` for an invalid file.
  func lifts() async throws -> HoldLifts {
    if let known = loaded.withLock({ $0 }) { return known }
    let bytes =
      try await read(ExcludeFile.holdsFile, limit: HoldLifts.maximumBytes, invalid: Self.invalid) ?? []
    let lifts: HoldLifts
    do { lifts = try HoldLifts(parsing: bytes) } catch { throw Self.invalid("\(error)") }
    loaded.withLock { $0 = lifts }
    return lifts
  }

  /// - Returns: `nil` if the version has no such file.
  /// - Throws: `UnfitVersion` for an invalid one.
  func deployFile() async throws -> (bytes: [UInt8], settings: DeployFile)? {
    func invalid(_ reason: String) -> any Error {
      UnfitVersion(reason: "its \(DeployFile.name) is invalid: \(reason)")
    }
    guard let bytes = try await read(DeployFile.name, limit: DeployFile.maximumBytes, invalid: invalid) else {
      return nil
    }
    do { return (bytes, try DeployFile(parsing: bytes)) } catch { throw invalid("\(error)") }
  }

  private func read(_ name: String, limit: Int, invalid: (String) -> any Error) async throws -> [UInt8]? {
    let path = Array(name.utf8)
    let key = DirectoryKey.record(path)
    guard let entry = try await client.entries(after: path, limit: 1, in: keyspace).first, entry.key == key
    else { return nil }
    guard case .file(0, let size, let items) = try DirectoryRecord(decoding: entry.value, path: path).content,
      size <= limit
    else { throw invalid("it must be a regular file of at most \(limit) bytes") }
    guard !items.isEmpty else { return [] }
    let pieces = try await client.entries(after: key, limit: items.count, in: keyspace).map(\.value)
    return try items.flatMap { item in
      guard let piece = pieces.first(where: { SHA256.digest($0) == item.digest }) else {
        throw ClientFailure(
          .verification, "the source lacks a part of \(name)", isTransient: true)
      }
      return piece
    }
  }

  private static func invalid(_ reason: String) -> ClientFailure {
    let detail =
      "the application's files hold this version, and its \(ExcludeFile.holdsFile) is invalid: \(reason)"
    return ClientFailure(.refused, detail).caused(by: .switchHeld)
  }
}

/// Why a machine cannot run a version. Only another version or another setup helps.
struct UnfitVersion: Error, CustomStringConvertible {
  let reason: String
  var description: String { reason }
}

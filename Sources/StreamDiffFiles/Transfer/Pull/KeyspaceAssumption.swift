import StreamDiffCore
import Synchronization

/// The kind of a keyspace and whether it is an archive: a pull must know both to read its destination.
///
/// If an earlier pull has left evidence, the pull reads the destination while it connects, and the server's hello confirms
/// the guess before the first write.
final class KeyspaceAssumption: Sendable {
  /// The guess was wrong. The pull begins again, and asks the server first.
  struct Mistake: Error {}

  let kind: KeyspaceKind
  let isArchive: Bool
  private let keyspace: KeyspaceName
  private let client: any PullClient
  private let confirmed: Atomic<Bool>
  private let refuted = Atomic(false)

  private init(
    _ kind: KeyspaceKind, isArchive: Bool, of keyspace: KeyspaceName, _ client: any PullClient,
    isKnown: Bool
  ) {
    self.kind = kind
    self.isArchive = isArchive
    self.keyspace = keyspace
    self.client = client
    confirmed = Atomic(isKnown)
  }

  var isConfirmed: Bool { confirmed.load(ordering: .relaxed) }
  var isRefuted: Bool { refuted.load(ordering: .relaxed) }

  /// Asks the server.
  /// - Parameter expectsDirectory: asks both questions at once.
  static func ask(
    about keyspace: KeyspaceName, _ client: any PullClient, expectsDirectory: Bool
  ) async throws -> KeyspaceAssumption {
    async let early = expectsDirectory ? try? client.isArchive(keyspace) : nil
    let kind = try await client.kind(of: keyspace)
    var isArchive = await early
    if isArchive == nil, kind == .directory { isArchive = try await client.isArchive(keyspace) }
    return KeyspaceAssumption(kind, isArchive: isArchive ?? false, of: keyspace, client, isKnown: true)
  }

  /// Guesses from an existing destination. Blocks.
  /// - Returns: `nil` if a wrong guess could make the pull read all files twice.
  static func guess(
    about keyspace: KeyspaceName, _ client: any PullClient, from destination: PullDestination,
    _ options: PullOptions, exclusions: Exclusions
  ) -> KeyspaceAssumption? {
    let dest: TransferLocation = destination.location
    guard dest.exists, !options.isDryRun, options.keyField == nil,
      options.format == .automatic || options.format == .archive, let isDirectory = try? dest.isDirectory()
    else { return nil }
    guard isDirectory else {
      guard options.format == .automatic else { return nil }
      return KeyspaceAssumption(.plain, isArchive: false, of: keyspace, client, isKnown: false)
    }
    // An archive has a scan cache of its own.
    let known = destination.cache.watched?.isArchive ?? client.wasArchive ?? destination.replaced?.isArchive
    let cached = [false, true].filter { isArchive in
      if let known { return isArchive == known }
      let scan = ScanOptions(exclusions: exclusions, isArchive: isArchive, cache: destination.cache)
      return ScanCacheFile(of: dest.name, scan)?.exists == true
    }
    guard cached.count == 1, !destination.cache.readsEverything, cached[0] || options.format == .automatic
    else {
      return nil
    }
    return KeyspaceAssumption(.directory, isArchive: cached[0], of: keyspace, client, isKnown: false)
  }

  /// Asks the server, unless the assumption is confirmed.
  /// - Throws: `Mistake`, or why the server cannot tell.
  func confirm() async throws {
    guard !isConfirmed else { return }
    let answer = try await Self.ask(about: keyspace, client, expectsDirectory: kind == .directory)
    try confirm(answer.kind, isArchive: answer.isArchive)
  }

  /// Confirms the assumption with the server's hello. Only the answer to a `PullRequest` says whether it has an archive.
  /// - Parameter sharesRoot: whether the destination has the root that the hello names.
  func check(_ hello: Hello, sharesRoot: Bool) async throws {
    guard !isConfirmed else { return }
    if let response = hello.pullResponse { return try confirm(hello.kind, isArchive: response.isArchive) }
    // The root covers the record that makes a keyspace an archive.
    guard sharesRoot, hello.entries > 0 else { return try await confirm() }
    try confirm(hello.kind, isArchive: isArchive)
  }

  private func confirm(_ kind: KeyspaceKind?, isArchive: Bool) throws {
    guard kind == self.kind, isArchive == self.isArchive else {
      refuted.store(true, ordering: .relaxed)
      throw Mistake()
    }
    confirmed.store(true, ordering: .relaxed)
  }
}

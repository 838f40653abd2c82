package import StreamDiffCore
import StreamDiffFiles
import Synchronization

/// What the push and the moves of one release share: the repository of a NAME, which the first upload creates.
///
/// A dry run or a source with a secret thus leaves nothing behind. NAME must be the repository's only keyspace, because
/// a tag names a version of all of them. The signed name also keeps another application's repository from passing for
/// this one.
///
/// The upload builds on the channel's version, or on `stable` for a new channel, if that costs much less than building
/// on the newest one. Otherwise a hotfix would upload again what a withdrawn version has replaced. It stores a patch
/// from the channel's version too, so that machines do not download withdrawn or staged versions on their way.
package final class RepositoryRelease: Sendable {
  private struct State {
    var isVacant: Bool = false
    var hasCreated: Bool = false
    var pushedVersion: UInt64?
    /// The tags when the release began; `nil` before its first read.
    var initialTags: [RepositoryHead.Tag]?
    var move: ChannelMove?
  }

  let repository: Repository
  let target: ChannelReference
  let warn: @Sendable (String) -> Void
  private let parent: any ObjectStore
  private let state: Mutex<State> = Mutex(State())

  /// - Parameter parent: the storage at the address that the user has given.
  package init(
    of target: ChannelReference, in repository: Repository, below parent: any ObjectStore,
    warn: @escaping @Sendable (String) -> Void
  ) {
    self.target = target
    self.repository = repository
    self.parent = parent
    self.warn = warn
  }

  package var hasCreatedRepository: Bool { state.withLock(\.hasCreated) }

  var pushedVersion: UInt64? {
    get { state.withLock(\.pushedVersion) }
    set { state.withLock { $0.pushedVersion = newValue } }
  }

  /// `nil` unless the push has moved the channel.
  var move: ChannelMove? {
    get { state.withLock(\.move) }
    set { state.withLock { $0.move = newValue } }
  }

  /// Whether the channel is where the release has first found it.
  func isChannelUnmoved(in head: RepositoryHead) -> Bool {
    guard let tags = state.withLock(\.initialTags) else { return false }
    return head.tag(named: target.channel) == tags.first { $0.name == target.channel }
  }

  /// An empty repository that is stored nowhere, for comparisons before the first upload; `nil` once there is a real one.
  var vacancy: Catalog? {
    guard state.withLock(\.isVacant) else { return nil }
    let head = RepositoryHead(id: RepositoryID(high: 0, low: 0), isSingleWriter: false, token: 0)
    return Catalog(repository, head, signer: nil, seen: SeenHead(head, stored: []), tag: nil)
  }

  /// A client never creates a repository where it has seen one. A fresh CI runner has no such record, so the result
  /// says whether the repository was created, and a job can fail on that.
  /// - Returns: `nil` if there is no repository, and this release may create one.
  func read(mayBeNew: Bool) async throws -> Catalog? {
    // Asked first, because another job on this host may create the repository meanwhile.
    let wasSeen = try await CodecThreads.pool.run { self.repository.memory.hasRecords }
    let catalog = try await repository.readIfPresent()
    state.withLock { state in
      state.isVacant = catalog == nil
      state.initialTags = state.initialTags ?? catalog?.head.tags ?? []
    }
    if let catalog { return catalog }
    let address = repository.store.address
    guard !wasSeen else {
      throw RepositoryError(
        .refused,
        "\(address) has no repository, but this client has seen one there, and its machines would refuse a new one: "
          + "check the storage. `streamdiff repo rebuild` replaces a lost head, and `streamdiff repo init` starts afresh"
      )
    }
    // Credentials may cover only NAME, so a failure here means nothing.
    if (try? await parent.get(ObjectName.head, range: 0..<1)) != nil {
      throw RepositoryError(
        .refused,
        "\(parent.address) is a repository itself, and the verbs add /\(target.keyspace) to --repo: give the address above it"
      )
    }
    guard mayBeNew else { throw repository.absence(of: target.keyspace) }
    return nil
  }

  func createIfVacant() async throws {
    guard state.withLock(\.isVacant) else { return }
    let address = repository.store.address
    guard try await repository.store.honorsConditions() else {
      throw RepositoryError(
        .refused,
        "\(address) does not enforce conditional writes, so two jobs at once could destroy versions: "
          + "if only one ever runs at a time, create it with `streamdiff repo init --single-writer`")
    }
    do {
      _ = try await repository.create(isSingleWriter: false)
      state.withLock { $0.hasCreated = true }
      warn("created the repository \(address)")
    } catch let error as RepositoryError where [.conflict, .refused].contains(error.code) {
      // Another job may have been first.
      guard try await repository.readIfPresent() != nil else { throw error }
    }
    state.withLock { $0.isVacant = false }
  }
}

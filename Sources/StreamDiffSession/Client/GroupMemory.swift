package import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// What a client knows of forced groups. It learns from the responses on all its connections, and keeps them from a group that
/// another has superseded. `GroupSuccession` decides.
///
/// A command with a token saves nothing from a `--server` that is neither in the token nor in its list, because that
/// may be a drill. With `--accept-loss`, a command that reaches only the former group forgets its successors.
package final class GroupMemory: Sendable {
  /// Whether the client forgets a successor when only a superseded group answers.
  package enum LossPolicy: Sendable { case refuse, accept, acceptWithoutSaving }

  private struct Link {
    let id: Int
    let handle: RPCClient.Handle
    /// `nil` until a response has named the server's group.
    var standing: GroupStanding?
  }

  private struct State {
    var store: GroupStore
    var known: GroupSuccession = GroupSuccession()
    var links: [Link] = []
    var linkCount: Int = 0
    /// The groups that only this client knows to be superseded, and that it has refused.
    var refused: Set<GroupID> = []
    var lossPolicy: LossPolicy = .refuse
    var savesNews: Bool = true
    /// What the record of a deployment had when it was last read, and what it was last given.
    var recorded: (read: GroupSuccession?, given: GroupSuccession?) = (nil, nil)
    var warn: @Sendable (String) -> Void = { _ in }
    /// The latest change of the files, which waits for the one before it.
    var saving: Task<Void, Never>?
  }

  private let state: Mutex<State>

  init(from store: GroupStore) { state = Mutex(State(store: store)) }

  /// Reads what is saved for a client's servers. Blocks.
  func recall(_ servers: [ServerAddress]) {
    let sites = servers.map { GroupSuccession.site(at: $0.description) }
    let (damaged, warn) = state.withLock { state -> ([String], @Sendable (String) -> Void) in
      guard !state.store.sites.isSuperset(of: sites) else { return ([], state.warn) }
      state.store.sites.formUnion(sites)
      let saved = state.store.load()
      state.known = state.known.merging(saved.known)
      return (saved.damaged, state.warn)
    }
    for path in damaged {
      warn("ignoring the damaged record of forced groups in \(PathText.display(path)): delete it")
    }
  }

  var known: GroupSuccession { state.withLock { $0.known } }

  /// Sets who is told of a file that is damaged, or cannot be saved.
  package func warn(by warn: @escaping @Sendable (String) -> Void) { state.withLock { $0.warn = warn } }

  package func setLossPolicy(_ policy: LossPolicy) { state.withLock { $0.lossPolicy = policy } }

  /// Keeps what the servers say from later commands. A drill on a copied setup takes itself for the successor of its original.
  package func stopSaving() { state.withLock { $0.savesNews = false } }

  func waitUntilSaved() async { await state.withLock { $0.saving }?.value }

  // MARK: Connections

  /// Checks all calls of a new connection.
  func listen(to rpc: RPCClient) {
    let (id, known) = state.withLock { state in
      state.linkCount += 1
      state.links.removeAll { !$0.handle.isOpen }
      state.links.append(Link(id: state.linkCount, handle: rpc.handle))
      return (state.linkCount, state.known)
    }
    rpc.checkGroup(by: GroupCheck(knowing: known) { [weak self] in self?.objection(to: $0, on: id) })
  }

  private func objection(to claim: GroupCheck.Claim, on link: Int) -> GRPCStatus? {
    // A server that takes no part in successions names its group only in its list of addresses.
    let listed = claim.addresses.flatMap { AddressList(text: $0) }.map {
      GroupStanding(group: $0.group, succession: GroupSuccession())
    }
    guard let standing = claim.standing.flatMap({ GroupStanding(text: $0) }) ?? listed else { return nil }
    return state.withLock { state in
      let before = state.store.savedPart(of: state.known)
      state.known.learn(from: standing)
      let sites = claim.sites?.split(separator: " ").prefix(GroupSuccession.maximumSites) ?? []
      state.store.sites.formUnion(sites.map(String.init))
      if sites.isEmpty, standing.succession.hasForcing { state.store.sites.insert(GroupStore.anySite) }
      if state.savesNews, state.store.savedPart(of: state.known) != before { save(&state) }
      // The call on this connection ends with the reason, which closing the connection would hide.
      Self.closeSupersededLinks(of: state, except: link)
      if let index = state.links.firstIndex(where: { $0.id == link }) {
        state.links[index].standing = standing
      }
      guard let successor = state.known.successor(of: standing.group) else { return nil }
      if standing.succession.successor(of: standing.group) == nil { state.refused.insert(standing.group) }
      let message = "group \(successor.group) has superseded its group \(standing.group)"
      return GRPCStatus(.unavailable, message, reason: .superseded)
    }
  }

  /// An idle connection to a frozen site would otherwise cost the next call a timeout.
  private static func closeSupersededLinks(of state: State, except kept: Int? = nil) {
    for link in state.links where link.id != kept {
      guard let group = link.standing?.group, state.known.successor(of: group) != nil else { continue }
      link.handle.abort()
    }
  }

  // MARK: Accepting a loss

  /// How to use a group that is not fenced, and that this client refuses; `nil` if there is none.
  var adviceOnRefusal: String? {
    guard state.withLock({ !$0.refused.isEmpty }) else { return nil }
    let flag = "to go back to that group, run `pull`, `deploy --once` or `mirror` with --accept-loss"
    let paths = state.withLock { $0.store }.paths.map(PathText.display)
    return paths.isEmpty ? flag : "\(flag), or delete \(paths.joined(separator: " and "))"
  }

  /// Forgets the successors of the refused groups, if the user has accepted that.
  /// - Returns: whether those groups are worth another attempt.
  func forgetSuccessors() -> Bool {
    state.withLock { state in
      guard state.lossPolicy != .refuse, !state.refused.isEmpty else { return false }
      for group in exchange(&state.refused, with: []) {
        state.known = state.known.forgetting(familyOf: group)
        change(&state) { try $0.forget(familyOf: group) }
      }
      return true
    }
  }

  // MARK: The record of a deployment

  /// Takes what DEST remembers in place of the saved knowledge. DEST outlasts the state directory of a container, and a pull
  /// by hand that accepts a loss thereby tells the service.
  package func adopt(_ record: GroupSuccession?) {
    state.withLock { state in
      let previous = exchange(&state.recorded.read, with: record)
      guard let record, record != previous, record != state.recorded.given else { return }
      state.known = record
      for link in state.links where link.handle.isOpen {
        if let standing = link.standing { state.known.learn(from: standing) }
      }
      Self.closeSupersededLinks(of: state)
    }
  }

  /// What DEST has to remember; `nil` if it has never needed to.
  package func record() -> GroupSuccession? {
    state.withLock { state in
      guard state.known.hasForcing || state.recorded.read != nil else { return nil }
      state.recorded.given = state.known
      return state.known
    }
  }

  // MARK: Saving

  private func save(_ state: inout State) {
    let known = state.known
    change(&state) { store in
      // Without a forcing, a failed save loses nothing that the next response does not bring again.
      do { try store.save(known) } catch  where !known.hasForcing {}
    }
  }

  private func change(_ state: inout State, _ body: @escaping @Sendable (GroupStore) throws -> Void) {
    guard state.lossPolicy != .acceptWithoutSaving else { return }
    let (previous, warn) = (state.saving, state.warn)
    state.saving = Task { [store = state.store] in
      await previous?.value
      do { try await FileThreads.run { try body(store) } } catch {
        warn("cannot save the record of forced groups: \(error); set XDG_STATE_HOME to a writable directory")
      }
    }
  }
}

extension StreamDiffClient {
  /// `nil` if the client takes any group.
  package var groupMemory: GroupMemory? { connection.dialer.memory }
}

extension ViewClient {
  package var succession: GroupSuccession { connection.dialer.memory?.known ?? GroupSuccession() }
}

import StreamDiffCore
import StreamDiffTransport
import StreamDiffWire

/// A member's `MemberFence`, shared by its connections and its calls. It outlives the replica, which a repair opens again.
final class GroupFence: Sendable {
  private struct State {
    /// `nil` while the group forms.
    var fence: MemberFence?
    /// The metadata of its `GroupStanding`, and the part of that which a client repeats.
    var texts: (standing: [HeaderField], succession: String)?
    /// The last other text with which a client was admitted. A fleet's clients mostly send the same one.
    var admitted: String?
    var isStopped: Bool = false
  }

  /// Called when the member becomes fenced.
  let onFence: SharedClosure<@Sendable () -> Void> = SharedClosure()

  private let state: AsyncCondition<State> = AsyncCondition(State())
  private let start: ContinuousClock.Instant

  init(start: ContinuousClock.Instant) { self.start = start }

  var now: Duration { start.duration(to: .now) }
  var current: MemberFence? { state.withLock { $0.fence } }
  var successor: GroupSuccession.Record? { state.withLock { $0.fence?.successor } }
  var isFenced: Bool { state.withLock { $0.fence?.successor != nil } }
  var standing: [HeaderField] { state.withLock { $0.texts?.standing ?? [] } }

  /// Whether the member may serve clients now.
  var isOpen: Bool { state.withLock { $0.fence?.successor == nil && !holds($0) } }

  /// Returns when the member knows whether it is fenced, or has waited long enough.
  func untilChecked() async throws(CancellationError) {
    try await state.waitUnlessCancelled { self.holds($0) ? nil : () }
  }

  func update<Value: Sendable>(_ body: (inout MemberFence?) -> Value) -> Value {
    state.update { state in
      let before = state.fence?.succession
      let value = body(&state.fence)
      if let fence = state.fence, fence.succession != before {
        var fields = [HeaderField(GroupStanding.field, fence.standing.text)]
        let sites = fence.succession.sites.joined(separator: " ")
        if !sites.isEmpty { fields.append(HeaderField(GroupStanding.sitesField, sites)) }
        state.texts = (fields, fence.succession.text)
        state.admitted = nil
      }
      return value
    }
  }

  /// Nobody asks any more, so no call may wait for an answer.
  func stop() { state.update { $0.isStopped = true } }

  /// What a fenced member answers.
  /// - Parameter mayHaveRun: whether the call had begun before the fence.
  func refusal(mayHaveRun: Bool = false) -> RPCError? {
    guard isFenced, let fence = current, let successor = fence.successor else { return nil }
    let message = "this member is fenced: \(successor.location) has superseded its group \(fence.group)"
    var fields: [HeaderField] = mayHaveRun ? [] : RPCError.notApplied.fields
    fields.append(HeaderField(GroupStanding.successorField, successor.addressList.text))
    return .status(GRPCStatus(.unavailable, message, reason: .superseded), trailers: Metadata(fields: fields))
  }

  /// Refuses a client that has followed a successor of which this member has not heard. That never fences the member.
  func refusal(ofClientWith metadata: Metadata) -> RPCError? {
    guard let text = metadata[GroupStanding.field],
      state.withLock({ $0.texts?.succession != text && $0.admitted != text }),
      let fence = current, let memory = GroupSuccession(text: text)
    else { return nil }
    guard let successor = state.withLock({ $0.fence?.successor(knownTo: memory, now: now) }) else {
      state.withLock { $0.admitted = text }
      return nil
    }
    let message = "group \(successor) has superseded this member's group \(fence.group)"
    return .status(GRPCStatus(.unavailable, message, reason: .superseded), trailers: RPCError.notApplied)
  }

  /// Whether this member's group serves in place of another one.
  /// - Parameter authority: the address that the client has dialed.
  func supersedes(_ id: String, at authority: String?) -> Bool {
    guard let fence = current, let other = GroupID(id) else { return false }
    if let authority, fence.succession.isMisplaced(fence.group, at: authority) { return false }
    return fence.succession.successor(of: other)?.group == fence.group
  }

  private func holds(_ state: State) -> Bool {
    !state.isStopped && state.fence?.holdsClients(now: now) == true
  }
}

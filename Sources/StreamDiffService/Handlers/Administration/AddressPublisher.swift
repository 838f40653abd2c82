import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire
import Synchronization

/// Supplies a replica's `AddressList` for responses. That takes one lookup in memory, and no work between calls.
///
/// A member without a leader supplies none, because it may have been removed.
final class AddressPublisher: Sendable {
  private struct Inputs: Equatable {
    let group: GroupID
    let members: [GroupMember]
    let announced: [UInt8]
  }

  /// How long an announcement that was read from disk counts as current while the state changes.
  private static let maximumAge: Duration = .seconds(1)

  private let replica: Replica
  private let pool: ReadPool
  private let latest: Mutex<(inputs: Inputs, text: String)?> = Mutex(nil)
  private let loaded: Mutex<(value: [UInt8], index: LogIndex, time: Duration)?> = Mutex(nil)
  private let isLoading: Atomic<Bool> = Atomic(false)

  private init(replica: Replica, pool: ReadPool) {
    self.replica = replica
    self.pool = pool
  }

  /// - Parameters:
  ///   - fence: `nil` for a single server.
  ///   - hasTLS: only a server with certificates lists addresses.
  static func source(for replica: Replica, _ fence: GroupFence?, hasTLS: Bool, pool: ReadPool)
    -> AddressSource?
  {
    guard hasTLS || fence != nil else { return nil }
    let publisher = hasTLS ? AddressPublisher(replica: replica, pool: pool) : nil
    publisher?.load()
    return AddressSource(
      refusal: { head in
        if let refusal = fence?.refusal(of: head) { return refusal }
        guard hasTLS, head.metadata[AddressSource.field] != nil else { return nil }
        return replica.refusal(ofCallWith: head.metadata, to: head.authority, fence: fence)
      }, list: { publisher?.list() }, standing: { fence?.standing ?? [] })
  }

  private func list() -> String? {
    // A member without a leader may have been removed long ago.
    let hasLeader = replica.takesProposals || replica.redirect != nil
    guard hasLeader, replica.health.problem == nil else { return nil }
    let members = replica.members
    guard let group = members?.group ?? replica.watches.directoryID.withLock({ $0 }),
      let announced = announced()
    else {
      load()
      return nil
    }
    let inputs = Inputs(group: group, members: members?.members ?? [], announced: announced)
    return latest.withLock { latest in
      if let latest, latest.inputs == inputs { return latest.text }
      let text = AddressList(
        group: group, members: inputs.members, announcement: Announcement(value: announced)
      ).text
      latest = (inputs, text)
      return text
    }
  }

  /// - Returns: `nil` if the value is not in memory.
  private func announced() -> [UInt8]? {
    if let read = read(blocking: false) { return read.value }
    guard let known = loaded.withLock({ $0 }) else { return nil }
    let isCurrent = known.index == replica.applied || replica.now - known.time < Self.maximumAge
    return isCurrent ? known.value : nil
  }

  /// Reads from disk what the next response needs.
  private func load() {
    guard !isLoading.exchange(true, ordering: .relaxed) else { return }
    Task {
      _ = await replica.groupID(pool: pool)
      if let read = try? await pool.run({ self.read(blocking: true) }) {
        loaded.withLock { $0 = (read.value, read.index, replica.now) }
      }
      isLoading.store(false, ordering: .relaxed)
    }
  }

  private func read(blocking: Bool) -> (value: [UInt8], index: LogIndex)? {
    do {
      switch try replica.get(Announcement.key, in: .reserved, blocking: blocking) {
      case .found(let value, let index): return (value, index)
      case .absent(let index): return ([], index)
      case .wouldBlock: return nil
      }
    } catch {
      replica.noteDamage(error)
      return nil
    }
  }
}

import NIOCore
import NIOPosix
import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage
import StreamDiffFiles
import StreamDiffTransport

/// Asks the former members before `--force-new-group` changes anything.
struct ForceCheck: Sendable {
  private let named: GroupID
  private let directory: DirectoryID
  private let members: GroupMembers
  private let saved: GroupSuccession
  private let last: EntryID

  /// - Returns: `nil` if there is nothing to force. `LostGroup.leave` then reports a mistake in the flag.
  /// - Throws: `StorageError`, also for a refusal.
  static func plan(_ configuration: ReplicaConfiguration, listener: ServerAddress, _ dialer: Dialer)
    async throws -> ForcePlan?
  {
    guard let named = configuration.lostGroup else { return nil }
    let found = try await NIOThreadPool.singleton.runIfActive { try ForceCheck(naming: named, configuration) }
    guard let check = found else { return nil }
    let deadline = ContinuousClock.now + ForcePlan.patience
    async let answers = check.answers(until: deadline, dialer)
    let isInPlace = await check.isInPlace(configuration, listener: listener, until: deadline)
    let heard = await answers
    do throws(ForcePlan.Refusal) {
      return try ForcePlan(
        naming: named, by: check.directory, in: check.members, last: check.last, saved: check.saved,
        answers: heard,
        isInPlace: isInPlace, time: UnixTime.milliseconds)
    } catch {
      throw StorageError(.foreign, path: configuration.directory, error.description)
    }
  }

  /// Blocks.
  private init?(naming named: GroupID, _ configuration: ReplicaConfiguration) throws {
    let files = configuration.fileSystem
    let data = try DataDirectory(configuration.directory, fileSystem: files)
    guard try data.isGroups(files), let noted = try data.notedMembers(files) else { return nil }
    self.named = named
    // A group's directory has its id: none is drawn.
    directory = try data.id(files) { DirectoryID(high: 0, low: 0) }
    members = try data.addressOverride(files)?.applied(to: noted) ?? noted
    saved = try DataDirectory.succession(in: data.path, files)
      .withoutUnfinishedForcing(by: directory, of: noted.group)
    guard members[directory] != nil else { return nil }
    // The flag may stay in a unit file.
    let isCurrent = named == noted.group || named == saved.idToForce(noted.group)
    guard try isCurrent || !data.leftGroups(files).contains(named) else { return nil }
    last = try LostGroup.lastEntry(in: data, files, segmentBytes: configuration.limits.segmentBytes)
  }

  private func answers(until deadline: ContinuousClock.Instant, _ dialer: Dialer) async -> [SuccessionAnswer]
  {
    var known = saved
    known.note(members)
    let contacts = known.contacts(of: directory, in: members)
    let group = members.group
    let results = AsyncCondition<[SuccessionAnswer?]>([])
    // Nobody waits for these tasks, so that nothing can outlast the deadline.
    let questions = contacts.map { address in
      Task {
        let answer = await SuccessionQuestion.ask(at: address, from: group, dialer)
        let isCredible = answer?.isCredible(at: address, to: group) == true
        results.update { $0.append(isCredible ? answer : nil) }
      }
    }
    defer { for question in questions { question.cancel() } }
    _ = try? await withDeadline(deadline) {
      try await results.waitUnlessCancelled { $0.count == contacts.count ? () : nil }
    }
    return results.withLock { $0.compactMap(\.self) }
  }

  /// Whether the former members will find the new group. `MemberAddresses.chooseForNewGroup` has the same order of sources.
  private func isInPlace(
    _ configuration: ReplicaConfiguration, listener: ServerAddress, until deadline: ContinuousClock.Instant
  ) async -> Bool {
    guard let own = members[directory], let former = ServerAddress(own.address.lowercased()) else {
      return false
    }
    let listed = configuration.peers.first { $0.node == own.node && $0.address != own.address }
    let given = (configuration.advertisedAddress ?? listed?.address).flatMap {
      ServerAddress($0.lowercased())
    }
    let next = given ?? listener
    guard next.port == former.port else { return false }
    if next.isWildcard || next.host == former.host { return true }
    let shareAddress = try? await withDeadline(deadline) {
      let ours = try await NameResolver.shared.addresses(of: next.host).map(\.ipAddress)
      return try await NameResolver.shared.addresses(of: former.host).contains { ours.contains($0.ipAddress) }
    }
    return shareAddress ?? false
  }
}

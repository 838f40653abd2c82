package import StreamDiffCore
public import StreamDiffStorage

/// What a data directory says of itself to other replicas, and of them, in small files:
///
///     identity     "streamdiff directory ID CHECKSUM\n": 32 hexadecimal digits, drawn at random at the first
///                  start, and the CRC32C of what precedes the last space, in hexadecimal without leading
///                  zeros
///     members      only in a group: its members as the directory knew them last (GroupMembers.encode), and the CRC32C of that
///                  u32 LE; for who has lost the state, which has them too
///     addresses    only there if the group has moved: the new addresses (AddressOverride.encode)
///     left         only there if the replica has given up groups (`LostGroup`): for each a line with its id, and a line
///                  "ID HOST:PORT" with the replica's address in it. The second line is optional
///     succession   only there if the group was forced or superseded: `GroupSuccession.encode`, and the CRC32C of that u32 LE
///     incomplete   only there if entries are missing that the directory has promised to keep: why
///     withdrawn    only there while a member waits for a repair: "state NUMBER CAUSE\n" (`WithdrawalCause`). The log says
///                  only that it does. It becomes `withdrawn.last` afterwards
///     damage-found empty; see `DamageMark`. It becomes `damage-found.last` afterwards
///     scrub        how far the background scrub has come (`ScrubCheckpoint`)
///
/// A directory may have none of them.
extension DataDirectory {

  static let identityName = "identity"
  private static let incompleteName = "incomplete"
  private static let membersName = "members"
  private static let addressesName = "addresses"
  private static let leftName = "left"
  private static let successionName = "succession"
  /// The maximum size of the reason, which came from another replica.
  private static let reasonBytes = 4096

  /// The directory's own id. It is durable before this returns, so that a crash never changes what others
  /// were told.
  /// - Parameter draw: called if the directory has none yet.
  /// - Throws: `.damaged` for a file without an id, and for a missing one where a group counts on it.
  package func id(
    _ fileSystem: any FileSystem, drawing draw: () -> DirectoryID
  ) throws(StorageError) -> DirectoryID {
    if let id = try knownID(fileSystem) { return id }
    let id = draw()
    try fileSystem.replaceFile(path + "/" + Self.identityName, with: Self.identity(id))
    return id
  }

  /// - Returns: `nil` if the directory has no id yet.
  private func knownID(_ fileSystem: any FileSystem) throws(StorageError) -> DirectoryID? {
    let file = path + "/" + Self.identityName
    guard let bytes = try fileSystem.readFile(file, limit: 4096) else {
      guard try !isGroups(fileSystem) else {
        throw StorageError(
          .damaged, path: file, "this file is missing, and a group knows the directory by it: put it back")
      }
      return nil
    }
    let digits = String(decoding: bytes, as: UTF8.self).split(separator: " ").dropFirst(2).first ?? ""
    // There is one way to write an id.
    if let id = DirectoryID(digits), Self.identity(id) == bytes { return id }
    throw StorageError(.damaged, path: file, "does not contain the directory's id: put the file back")
  }

  private static func identity(_ id: DirectoryID) -> [UInt8] { "streamdiff directory \(id)".addingChecksum() }

  /// The group's members as the directory knew them last; `nil` if it has no such note, or none that can be read.
  package func notedMembers(_ fileSystem: any FileSystem) throws(StorageError) -> GroupMembers? {
    guard let bytes = try fileSystem.readFile(path + "/" + Self.membersName, limit: 1 << 20),
      let list = ChecksumPlace.last.content(of: bytes)
    else { return nil }
    return GroupMembers(decoding: Array(list))
  }

  static func note(
    _ members: GroupMembers, in path: String, _ fileSystem: any FileSystem
  ) throws(StorageError) {
    try fileSystem.replaceFile(
      path + "/" + membersName, with: ChecksumPlace.last.adding(to: members.encode()))
  }

  /// The addresses of the last `--readdress`; `nil` if there was none.
  package func addressOverride(_ fileSystem: any FileSystem) throws(StorageError) -> AddressOverride? {
    let file = path + "/" + Self.addressesName
    guard let bytes = try fileSystem.readFile(file, limit: 1 << 20) else { return nil }
    guard let addresses = AddressOverride(decoding: bytes) else {
      throw StorageError(
        .damaged, path: file, "the addresses are unreadable: start with --readdress and the current --peers")
    }
    return addresses
  }

  package static func save(
    _ addresses: AddressOverride, in path: String, _ fileSystem: any FileSystem
  ) throws(StorageError) {
    try fileSystem.replaceFile(path + "/" + addressesName, with: addresses.encode())
  }

  /// What the replica knows of the groups that were forced from its own, or its own from them.
  package static func succession(
    in path: String, _ fileSystem: any FileSystem
  ) throws(StorageError) -> GroupSuccession {
    let file = path + "/" + successionName
    guard let bytes = try fileSystem.readFile(file, limit: 1 << 20) else { return GroupSuccession() }
    guard let content = ChecksumPlace.last.content(of: bytes),
      let succession = GroupSuccession(decoding: Array(content))
    else {
      throw StorageError(
        .damaged, path: file,
        "cannot tell whether this member is fenced: copy the file from another member, or remove it, and the member asks the others"
      )
    }
    return succession
  }

  package static func save(
    _ succession: GroupSuccession, in path: String, _ fileSystem: any FileSystem
  ) throws(StorageError) {
    try fileSystem.replaceFile(
      path + "/" + successionName, with: ChecksumPlace.last.adding(to: succession.encode()))
  }

  /// The groups that the replica has given up.
  package func leftGroups(_ fileSystem: any FileSystem) throws(StorageError) -> [GroupID] {
    try Self.leftLines(in: path, fileSystem).compactMap { GroupID($0) }
  }

  /// The replica's addresses in the groups that it has given up, the oldest first.
  package static func formerMemberships(
    in path: String, _ fileSystem: any FileSystem
  ) throws(StorageError) -> [FormerMembership] {
    try leftLines(in: path, fileSystem).compactMap { FormerMembership(line: $0) }
  }

  func noteLeft(_ membership: FormerMembership, _ fileSystem: any FileSystem) throws(StorageError) {
    let id = membership.group.description
    let others = try Self.leftLines(in: path, fileSystem).filter { !$0.hasPrefix(id) }
    let lines = others + [id, membership.line]
    try fileSystem.replaceFile(path + "/" + Self.leftName, with: lines.flatMap { Array("\($0)\n".utf8) })
  }

  private static func leftLines(in path: String, _ fileSystem: any FileSystem) throws(StorageError)
    -> [String]
  {
    let text = try fileSystem.readFile(path + "/" + leftName, limit: 1 << 20) ?? []
    return text.split(separator: UInt8(ascii: "\n")).map { String(decoding: $0, as: UTF8.self) }
  }

  /// Notes durably that the directory belongs to a group that has taken it in. Its log may be empty.
  package func join(_ members: GroupMembers, _ fileSystem: any FileSystem) throws(StorageError) {
    try Self.note(members, in: path, fileSystem)
    // Last: it makes the directory a member's.
    try prepareForGroup(fileSystem)
  }

  /// Why the directory lacks entries that it has promised; `nil` if nobody has said so. It must neither vote
  /// nor acknowledge then.
  package func missingPromise(_ fileSystem: any FileSystem) throws(StorageError) -> String? {
    let file = path + "/" + Self.incompleteName
    return try fileSystem.readFile(file, limit: 2 * Self.reasonBytes).map { reason in
      "\(printable(reason.prefix { $0 != UInt8(ascii: "\n") })) (when they are back, remove \(file))"
    }
  }

  /// Checks the files `mode`, `layout`, `history-layout`, `identity`, `addresses`, `succession` and `incomplete`.
  /// - Throws: `.damaged`, naming the file, also for a directory that lacks what it has promised.
  public func checkIdentity(_ fileSystem: any FileSystem) throws(StorageError) {
    _ = try isGroups(fileSystem)
    _ = try Self.missingLayouts(in: path, fileSystem)
    _ = try knownID(fileSystem)
    _ = try addressOverride(fileSystem)
    _ = try Self.succession(in: path, fileSystem)
    guard let reason = try missingPromise(fileSystem) else { return }
    throw StorageError(.damaged, path: path + "/" + Self.incompleteName, reason)
  }

  /// Notes durably that entries are missing, so that a restart knows it before it asks anybody.
  /// - Parameter reason: a leader's words, or another member's.
  package func noteMissingPromise(_ reason: String, _ fileSystem: any FileSystem) throws(StorageError) {
    let reason = Array(reason.utf8.prefix(Self.reasonBytes)) + [UInt8(ascii: "\n")]
    try fileSystem.replaceFile(path + "/" + Self.incompleteName, with: reason)
  }
}

/// What a running replica notes in its directory beside log and state.
struct DirectoryNotes: Sendable {
  let path: String
  let fileSystem: any FileSystem

  /// Call it before the log first names a state that needs a copy.
  func allowCopies() throws(StorageError) { try DataDirectory.allowCopies(in: path, fileSystem) }

  /// Without a note, the next start has to find the cause (`WithdrawalReview`). A wrong note must not stay.
  func note(_ cause: WithdrawalCause, ofState number: UInt64) {
    let text = Array("state \(number) \(cause.rawValue)\n".utf8)
    do { try fileSystem.replaceFile(withdrawalPath, with: text) } catch { forgetWithdrawal() }
  }

  var withdrawal: (state: UInt64, cause: WithdrawalCause)? {
    guard let bytes = try? fileSystem.readFile(withdrawalPath, limit: 4096) else { return nil }
    let words = String(decoding: bytes.dropLast(), as: UTF8.self).split(separator: " ").map(String.init)
    guard words.count == 3, let state = UInt64(words[1]), let cause = WithdrawalCause(rawValue: words[2])
    else {
      return nil
    }
    return (state, cause)
  }

  /// A rename also works on a full disk.
  func forgetWithdrawal() { try? fileSystem.renameDurably(withdrawalPath, to: withdrawalPath + ".last") }

  private var withdrawalPath: String { path + "/withdrawn" }

  /// Notes the group's members, which state and log have too.
  func note(_ members: GroupMembers) { try? DataDirectory.note(members, in: path, fileSystem) }
}

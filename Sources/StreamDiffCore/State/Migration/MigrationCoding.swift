/// Integers are little-endian. A string is `length u32 | bytes`, a list `count u32 | elements`, and a side 0 for the
/// group or 1 for the store:
///
///     version u8 | id 16 bytes | store string | origin side | prefix string | skipped list of strings | home
///     | owner side | stage u8 | epoch u64 | generation u16 | freeze u64 (0: none) | suspension u8 (0: none)
///     | finished u8 | accepts loss u8 | store identity string
///     | in version 2: excluded list of strings | moves deadlines u8
///
///     home: group id string (empty: none) | locations list of u64
///
/// The version is 2 if the plan has options, and otherwise 1.
extension MigrationRecord {
  private var version: UInt8 { plan.hasOptions ? 2 : 1 }

  package func encode() -> [UInt8] {
    var bytes = [version] + id.bytes
    bytes.append(Array(plan.store.utf8), prefix: .u32)
    bytes.append(flag: plan.origin == .store)
    bytes.append(plan.prefix, prefix: .u32)
    bytes.append(strings: plan.skipped)
    bytes.append(home: home)
    bytes.append(flag: owner == .store)
    bytes.append(stage.rawValue)
    bytes.append(littleEndian: epoch.rawValue)
    bytes.append(littleEndian: generation)
    bytes.append(littleEndian: freeze?.rawValue ?? 0)
    bytes.append(suspension?.rawValue ?? 0)
    bytes.append(flag: isFinished)
    bytes.append(flag: acceptsLoss)
    bytes.append(Array(storeIdentity.utf8), prefix: .u32)
    if plan.hasOptions {
      bytes.append(strings: plan.excluded)
      bytes.append(flag: plan.movesDeadlines)
    }
    return bytes
  }

  package init?(decoding bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    guard let version = reader.u8(), let id = reader.id(MigrationID.self), let store = reader.validText(),
      let origin = reader.side(), let prefix = reader.field(.u32),
      let skipped = reader.list(.u32, { $0.field(.u32) }),
      let home = reader.home(), let owner = reader.side(), let stage = reader.u8().flatMap(Stage.init),
      let epoch = reader.index(), let generation = reader.u16(), let freeze = reader.index(),
      let cause = reader.u8(), cause == 0 || Suspension(rawValue: cause) != nil,
      let isFinished = reader.flag(), let acceptsLoss = reader.flag(), let identity = reader.validText(),
      let excluded = version == 1 ? [] : reader.list(.u32, { $0.field(.u32) }),
      let movesDeadlines = version == 1 ? false : reader.flag(), reader.remaining == 0
    else { return nil }
    let plan = MigrationPlan(
      store: store, origin: origin, prefix: prefix, skipped: skipped, excluded: excluded,
      movesDeadlines: movesDeadlines)
    self.init(id: id, plan: plan, home: home)
    guard version == self.version else { return nil }
    self.owner = owner
    self.stage = stage
    self.epoch = epoch
    self.generation = generation
    self.freeze = freeze == .zero ? nil : freeze
    self.isFinished = isFinished
    self.acceptsLoss = acceptsLoss
    suspension = Suspension(rawValue: cause)
    storeIdentity = identity
  }
}

/// `keyspace string | epoch u64 | time u64 | tag u8 | the action's values in order`, with the types of
/// `MigrationRecord`. Records and operations are strings.
extension MigrationCommand {
  private enum Tag: UInt8 {
    case start, claim, identify, relocate, advance, copy, settle, freeze, thaw, switchOwner, skip, suspend,
      resume, finish, amend, copyDeadlines
  }

  package func encode() -> [UInt8] {
    var bytes: [UInt8] = []
    bytes.append(Array(keyspace.description.utf8), prefix: .u32)
    bytes.append(littleEndian: epoch.rawValue)
    bytes.append(littleEndian: time.milliseconds)
    switch action {
    case .start(let record):
      bytes.append(Tag.start.rawValue)
      bytes.append(record.encode(), prefix: .u32)
    case .claim: bytes.append(Tag.claim.rawValue)
    case .identify(let identity):
      bytes.append(Tag.identify.rawValue)
      bytes.append(Array(identity.utf8), prefix: .u32)
    case .relocate(let home):
      bytes.append(Tag.relocate.rawValue)
      bytes.append(home: home)
    case .advance(let stage): bytes += [Tag.advance.rawValue, stage.rawValue]
    case .copy(let operations):
      bytes.append(Tag.copy.rawValue)
      bytes.append(operations.bytes, prefix: .u32)
    case .copyDeadlines(let operations):
      bytes.append(Tag.copyDeadlines.rawValue)
      bytes.append(operations.bytes, prefix: .u32)
    case .settle(let session, let ordinal, let isConflict):
      bytes += [Tag.settle.rawValue] + session.bytes
      bytes.append(littleEndian: ordinal.rawValue)
      bytes.append(flag: isConflict)
    case .freeze: bytes.append(Tag.freeze.rawValue)
    case .thaw(let freeze): bytes += [Tag.thaw.rawValue] + [UInt8](littleEndian: freeze.rawValue)
    case .switchOwner(let freeze):
      bytes += [Tag.switchOwner.rawValue] + [UInt8](littleEndian: freeze.rawValue)
    case .skip(let prefixes):
      bytes.append(Tag.skip.rawValue)
      bytes.append(strings: prefixes)
    case .amend(let excluded, let movesDeadlines):
      bytes.append(Tag.amend.rawValue)
      bytes.append(strings: excluded)
      bytes.append(flag: movesDeadlines)
    case .suspend(let cause): bytes += [Tag.suspend.rawValue, cause.rawValue]
    case .resume(let home, let acceptsLoss):
      bytes.append(Tag.resume.rawValue)
      bytes.append(home: home)
      bytes.append(flag: acceptsLoss)
    case .finish: bytes.append(Tag.finish.rawValue)
    }
    return bytes
  }

  init(decoding bytes: ArraySlice<UInt8>) throws(CommandError) {
    var reader = LittleEndianReader(bytes)
    guard let name = reader.validText(), !name.isEmpty, let keyspace = KeyspaceName(name),
      let epoch = reader.index(),
      let milliseconds = reader.u64(), let tag = reader.u8().flatMap(Tag.init),
      let action = Self.action(tag, from: &reader), reader.remaining == 0
    else { throw CommandError(.malformed, "invalid migration step") }
    self.init(action, in: keyspace, epoch: epoch)
    time = LogTime(milliseconds: milliseconds)
  }

  private static func action(_ tag: Tag, from reader: inout LittleEndianReader) -> MigrationAction? {
    switch tag {
    case .start: return reader.field(.u32).flatMap { MigrationRecord(decoding: $0) }.map { .start($0) }
    case .claim: return .claim
    case .identify: return reader.validText().map { .identify($0) }
    case .relocate: return reader.home().map { .relocate($0) }
    case .advance: return reader.u8().flatMap(MigrationRecord.Stage.init).map { .advance($0) }
    case .copy: return reader.field(.u32).flatMap { try? EncodedOperations($0) }.map { .copy($0) }
    case .copyDeadlines:
      return reader.field(.u32).flatMap { try? EncodedOperations($0) }.map { .copyDeadlines($0) }
    case .settle:
      guard let session = reader.id(SessionID.self), let ordinal = reader.u64(),
        1...Ordinal.maximum.rawValue ~= ordinal, let isConflict = reader.flag()
      else { return nil }
      return .settle(session, Ordinal(ordinal), isConflict: isConflict)
    case .freeze: return .freeze
    case .thaw: return reader.index().map { .thaw(freeze: $0) }
    case .switchOwner: return reader.index().map { .switchOwner(freeze: $0) }
    case .skip: return reader.list(.u32) { $0.field(.u32) }.map { .skip($0) }
    case .amend:
      guard let excluded = reader.list(.u32, { $0.field(.u32) }), let movesDeadlines = reader.flag() else {
        return nil
      }
      return .amend(excluded: excluded, movesDeadlines: movesDeadlines)
    case .suspend: return reader.u8().flatMap(MigrationRecord.Suspension.init).map { .suspend($0) }
    case .resume:
      guard let home = reader.home(), let acceptsLoss = reader.flag() else { return nil }
      return .resume(home, acceptsLoss: acceptsLoss)
    case .finish: return .finish
    }
  }
}

extension [UInt8] {
  fileprivate mutating func append(strings: [[UInt8]]) {
    append(littleEndian: UInt32(strings.count))
    for string in strings { append(string, prefix: .u32) }
  }

  fileprivate mutating func append(home: MigrationHome) {
    append(home.group?.bytes ?? [], prefix: .u32)
    append(littleEndian: UInt32(home.locations.count))
    for location in home.locations { append(littleEndian: location) }
  }
}

extension LittleEndianReader {
  fileprivate mutating func side() -> MigrationSide? { flag().map { $0 ? .store : .group } }
  fileprivate mutating func index() -> LogIndex? { u64().map { LogIndex($0) } }
  fileprivate mutating func validText() -> String? {
    field(.u32).flatMap { String(validating: $0, as: UTF8.self) }
  }
  fileprivate mutating func home() -> MigrationHome? {
    guard let group = field(.u32), group.isEmpty || group.count == GroupID.byteCount,
      let locations = list(.u32, { $0.u64() })
    else { return nil }
    return MigrationHome(group: GroupID(bytes: group), locations: locations)
  }
}

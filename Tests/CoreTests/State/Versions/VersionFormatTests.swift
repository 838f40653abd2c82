import StreamDiffCore
import Testing
@testable import CoreSupport

/// These bytes are in logs and states on disk. A change needs a new kind of entry or a new format.
@Suite("Formats and names of versions")
struct VersionFormatTests {
  private static let name = KeyspaceName("k")!
  private static let tag = VersionTag("ab")!
  private static let root = Digest(bytes: Array(repeating: 0xcd, count: 32))!
  private static let session = SessionID(high: 0, low: 1)
  private static let note = VersionNote(session: session, time: 2, writer: "w", message: "m")
  private static let position = KeyspacePosition(root: root, entries: 3, bytes: 4)
  private static let identity = DraftIdentity(root: root, filters: root)

  private static let rootHex = String(repeating: "cd", count: 32)
  private static let sessionHex = "00000000000000000000000000000001"
  private static let noteHex = "\(sessionHex) \(u64(2)) 010077 01006d"
  private static let positionHex = "\(rootHex) \(u64(3)) \(u64(4))"

  private static func u64(_ digit: Int) -> String { "0\(digit)00000000000000" }

  private static func bytes(_ hex: String) -> [UInt8] {
    let digits = hex.compactMap(\.hexDigitValue)
    return stride(from: 0, to: digits.count, by: 2).map { UInt8(digits[$0] << 4 | digits[$0 + 1]) }
  }

  private static var actions: [(VersionCommand.Action, String)] {
    var publication = Publication(
      note: note, fence: LogIndex(5), lastOrdinal: Ordinal(6), position: position, condition: .root(root))
    publication.mirrorPosition = MirrorPosition(index: LogIndex(7), time: 8)
    let opening = DraftOpening(
      session: session, resumes: true, kind: .plain, writer: "w", identity: identity, condition: .absent,
      tag: tag)
    return [
      (.enable(.directory, note), "01 02 \(noteHex)"),
      (.begin(opening), "02 \(sessionHex) 01 01 010077 \(rootHex) \(rootHex) 01 01 02006162"),
      (
        .publish(publication),
        "03 \(noteHex) \(u64(5)) \(u64(6)) \(positionHex) 02 \(rootHex) 00 01 \(u64(7)) 080000000000"
      ),
      (.tag(.number(.first), tag, moves: true), "04 02007631 02006162 01"),
      (.untag(tag), "05 02006162"),
      (.keep(9), "06 \(u64(9))"),
      (.revert(to: .tag(tag), .any, note), "07 02006162 00 \(noteHex)"),
      (.discard(interrupts: false), "08 00"),
      (.step(.forget, .init(records: 1, bytes: 2)), "09 03 0100 02000000"),
      (.finish(job: LogIndex(5), position), "0a \(u64(5)) \(positionHex)"),
    ]
  }

  @Test("version commands have fixed bytes, and need all of them", arguments: actions)
  func commands(action: VersionCommand.Action, hex: String) throws {
    let command = Command.version(VersionCommand(Self.name, action)).stamped(at: LogTime(milliseconds: 9))
    let bytes = Self.bytes("02 12 01006b \(Self.u64(9)) \(hex)")
    #expect(command.encode() == bytes)
    #expect(try Command(decoding: bytes) == command)
    #expect(command.requiredLevel == .versions)
    for other in bytes.indices.map({ Array(bytes[..<$0]) }) + [bytes + [0]] {
      #expect(throws: CommandError.self) { try Command(decoding: other) }
    }
  }

  @Test("a draft's batch differs from an ordinary one in its kind")
  func draft() throws {
    let batch = OperationBatch(keyspace: Self.name, kind: .plain, session: Self.session, operations: .none)
    let bytes = [2, 17] + Command.operations(batch).encode().dropFirst(2)
    #expect(Command.draft(batch).encode() == bytes)
    #expect(try Command(decoding: bytes) == .draft(batch))
    #expect(!FeatureLevel.versions.isSupported(newestKind: 16))
  }

  @Test("a version record has fixed bytes")
  func record() {
    var record = VersionRecord(
      number: VersionNumber(2), position: Self.position, index: LogIndex(5), note: Self.note,
      reverted: .first,
      tags: [Self.tag])
    record.replaced = LogIndex(6)
    record.hasUnfinishedPush = true
    let bytes = Self.bytes(
      "\(Self.u64(2)) \(Self.positionHex) \(Self.u64(5)) 01 \(Self.u64(6)) \(Self.noteHex) 00 01 01 \(Self.u64(1)) 0100 02006162"
    )
    #expect(record.encode() == bytes)
    #expect(VersionRecord(decoding: bytes) == record)
  }

  @Test("the state of a keyspace has fixed bytes")
  func state() throws {
    let lists = "0200 \(Self.u64(1)) \(Self.u64(3)) 0100 \(Self.u64(2))"
    let sweep = "01 \(Self.u64(2)) 0100aa"
    let draft = "01 \(Self.rootHex) \(Self.rootHex) \(Self.sessionHex) \(Self.u64(6)) 010077"
    let job = "01 \(Self.u64(7)) 01 0100bb 03 \(Self.u64(1)) \(Self.noteHex)"
    let bytes = Self.bytes("\(Self.u64(5)) \(Self.u64(4)) \(lists) \(sweep) \(draft) \(job)")
    let state = try #require(VersionState(decoding: bytes))
    #expect(state.since == LogIndex(5) && state.keep == 4 && state.head == VersionNumber(3))
    #expect(state.forgotten == [VersionNumber(2)] && state.sweep?.cursor == [0xaa])
    #expect(state.draft?.fence == LogIndex(6) && state.draft?.writer == "w")
    #expect(state.job?.goal == .revert(to: .first, Self.note) && state.job?.cursor == [0xbb])
    #expect(state.encode() == bytes)
  }

  @Test("undo records and their keys have fixed bytes")
  func undoRecords() {
    let records: [(UndoRecord, String)] = [
      (.absent, "00"), (.inline([7]), "01 07"),
      (.separate(Self.root, valueBytes: 1024, layer: .first), "02 \(Self.rootHex) 00040000 \(Self.u64(1))"),
    ]
    for (record, hex) in records {
      #expect(record.encode() == Self.bytes(hex) && UndoRecord(decoding: Self.bytes(hex)) == record)
    }
    #expect(HistoryKey.version(.first) == Self.bytes("01 0000000000000001"))
    #expect(HistoryKey.record(of: [7], in: .first) == Self.bytes("02 0000000000000001 07"))
    #expect(HistoryKey.value(Self.root, savedIn: .first) == Self.bytes("04 0000000000000001 \(Self.rootHex)"))
    let stem = [UInt8](repeating: 1, count: 8183)
    let tails = Self.bytes("03 0000000000000001") + EntryDigest.of(stem, []).bytes
    #expect(HistoryKey.record(of: stem + [7], in: .first) == tails + [7])
  }

  @Test(
    "a tag never looks like a number or a version",
    arguments: [
      ("stable", true), ("v", true), ("v1.2", true), ("1.2.3+b/7", true), ("12", false), ("v12", false),
      ("V12", false), ("v0", false), ("", false), ("-x", false), ("a b", false), ("é", false),
      (String(repeating: "a", count: 65), false),
    ])
  func tags(text: String, isTag: Bool) { #expect((VersionTag(text) != nil) == isTag) }

  @Test("a selector is a version or a tag")
  func selectors() {
    #expect(VersionSelector("v12") == .number(VersionNumber(12)))
    #expect(VersionSelector("ab") == .tag(Self.tag))
    #expect(["12", "v0", "v99999999999999999999", ""].allSatisfy { VersionSelector($0) == nil })
  }

  @Test("clients cannot name a history")
  func hiddenName() throws {
    let longest = try #require(KeyspaceName(String(repeating: "a", count: KeyspaceName.maximumBytes)))
    #expect(Self.name.history.description == "k@versions")
    #expect(KeyspaceName("k@versions") == nil)
    #expect(KeyspaceName(stored: longest.history.description)?.historyOwner == longest)
    #expect(KeyspaceName(stored: "@versions") == nil && KeyspaceName(stored: "k@versions@versions") == nil)
  }

  @Test("a long message is cut between characters")
  func longMessage() {
    let note = VersionNote(
      session: Self.session, time: 0, writer: "", message: String(repeating: "€", count: 400))
    #expect(note.message == String(repeating: "€", count: 341))
  }
}

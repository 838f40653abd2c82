import StreamDiffCore
import Testing

@Suite("the order of a session's messages") struct OutgoingMessagesTests {
  private static let hello = SyncMessage.hello(Hello(role: .sender, keyspace: .default))

  private static func ack(_ number: UInt64) -> SyncMessage {
    .ack(Ack(ordinal: Ordinal(number), index: .zero, conflicts: 0))
  }

  private static func hint(_ credit: UInt64) -> SyncMessage {
    var hint = AdaptationHint()
    hint.credit = credit
    return .hint(hint)
  }

  private static func report(_ chunk: UInt32) -> SyncMessage {
    var report = AdaptationReport()
    report.chunk = chunk
    return .report(report)
  }

  private static func takeAll(_ messages: inout OutgoingMessages) -> [SyncMessage] {
    var taken: [SyncMessage] = []
    while messages.isReady, let next = messages.take() { taken.append(next) }
    #expect(!messages.isReady && messages.take() == nil)
    return taken
  }

  @Test(
    "no message overtakes the hello", arguments: [ack(1), hint(1), report(1), .rootPatch([1]), .outline([1])])
  func helloIsFirst(other: SyncMessage) {
    var late = OutgoingMessages()
    late.add(other)
    #expect(Self.takeAll(&late).isEmpty)
    late.add(Self.hello)
    #expect(Self.takeAll(&late) == [Self.hello, other])

    var early = OutgoingMessages()
    early.add(Self.hello)
    early.add(other)
    #expect(Self.takeAll(&early) == [Self.hello, other])
  }

  @Test("only the newest hint, acknowledgement and report wait, and all other messages keep their order")
  func replacement() {
    var messages = OutgoingMessages()
    messages.add(Self.hello)
    for number in UInt8(1)...3 {
      messages.add(.outline([number]))
      messages.add(Self.report(UInt32(number)))
      messages.add(Self.ack(UInt64(number)))
      messages.add(Self.hint(UInt64(number)))
    }
    #expect(messages.queued == 3)
    let newest: [SyncMessage] = [Self.hello, Self.hint(3), Self.ack(3), Self.report(3)]
    #expect(Self.takeAll(&messages) == newest + [.outline([1]), .outline([2]), .outline([3])])
  }
}

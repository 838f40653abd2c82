import StreamDiffCore
import StreamDiffWire
import Testing

@Suite struct StatusReasonTests {
  @Test(
    "a reason arrives whatever the message says, also through a member that forwards it",
    arguments: [
      StatusReason.missingKeyspace(.default), .notVersioned, .storedDamage, .needsOperator, .needsWriter,
    ])
  func trailer(reason: StatusReason) {
    let sent = GRPCResponse.trailers(GRPCStatus(.unknown, "other words", reason: reason))
    let received = GRPCTrailers(sent)
    #expect(received.status.reason == reason)
    #expect(GRPCResponse.trailers(received.status, received.metadata) == sent)
  }
}

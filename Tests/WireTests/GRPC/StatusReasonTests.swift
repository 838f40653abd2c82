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

  @Test(
    "the messages of earlier releases stand in for their reasons",
    arguments: [
      (GRPCStatus(.notFound, "there is no keyspace default"), StatusReason.missingKeyspace(.default)),
      (GRPCStatus(.notFound, "there is no keyspace default at index 7"), nil),
      (
        GRPCStatus(.failedPrecondition, "keyspace a has no versions: `push --atomic` creates the first one"),
        .notVersioned
      ),
      (GRPCStatus(.dataLoss, "damaged: 000012.pack"), .storedDamage),
      (
        GRPCStatus(.permissionDenied, "permission denied: ci needs the role operator for Move"),
        .needsOperator
      ),
      (GRPCStatus(.invalidArgument, "damaged: needs the role operator"), nil),
    ] as [(GRPCStatus, StatusReason?)])
  func olderServer(status: GRPCStatus, reason: StatusReason?) {
    #expect(GRPCTrailers(GRPCResponse.trailers(status)).status.reason == reason)
  }
}

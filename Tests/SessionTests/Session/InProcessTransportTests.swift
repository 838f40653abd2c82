import StreamDiffCore
import Testing
import StreamDiffSession

@Suite struct InProcessTransportTests {
  private struct ReadFailure: Error {}

  @Test("a client gets the server's error, also if that has cancelled one of the server's sends first")
  func errorAfterCancelledSend() async {
    let isReceiving = AsyncCondition(false)
    await #expect(throws: ReadFailure.self) {
      try await InProcessTransport.call { transport in
        let sending = Task { while true { try await transport.send(.outline([0])) } }
        sending.cancel()
        _ = await sending.result
        await isReceiving.wait { $0 ? () : nil }
        for _ in 0..<100 { await Task.yield() }
        throw ReadFailure()
      } _: { transport in
        isReceiving.update { $0 = true }
        while try await transport.receive() != nil {}
      }
    }
  }
}

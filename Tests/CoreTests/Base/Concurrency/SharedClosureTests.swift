import StreamDiffCore
import Testing

@Suite struct SharedClosureTests {
  @Test("a closure that was read a million times does not overflow the stack")
  func manyReads() {
    let closure = SharedClosure<@Sendable (Int) -> Int>()
    closure.set { $0 + 1 }
    #expect((0..<1_000_000).allSatisfy { _ in closure.current != nil })
    #expect(closure.current?(1) == 2)
  }
}

import NIOCore
import StreamDiffCore
import StreamDiffWire
import Testing

/// A receiver gets deltas or patches only if it announces all of their parts. The numbers are those of fields in Protos.
@Suite struct PatchDialectTests {
  /// `takes_deltas`, `takes_fine_deltas`, `takes_long_lists` and `takes_xxh3_signatures` in a hello.
  private static let deltaFields: [Int] = [20, 29, 62, 72]
  /// `takes_patch`, `takes_long_lists`, `takes_word_frames`, `takes_deflate_frames` and `takes_held_pieces` in a hello.
  private static let patchFields: [Int] = [61, 62, 63, 68, 69]
  /// The five kinds of patch content in a pull request.
  private static let frameFields: [Int] = [4, 5, 12, 13, 14]

  /// Encodes a number below 2¹⁴.
  private func varint(_ number: Int) -> [UInt8] {
    number < 128 ? [UInt8(number)] : [UInt8(number & 127 | 128), UInt8(number >> 7)]
  }

  /// Encodes fields with the value 1.
  private func flags(_ numbers: [Int]) -> [UInt8] { numbers.flatMap { varint($0 << 3) + [1] } }

  private func nested(_ number: Int, _ content: [UInt8]) -> [UInt8] {
    varint(number << 3 | 2) + varint(content.count) + content
  }

  private func bytes(of message: some WireMessage) -> [UInt8] { Array(message.encode().readableBytesView) }

  /// Decodes a receiver's hello with further fields, and checks that it can be passed on unchanged.
  private func hello(adding fields: [UInt8]) throws -> Hello {
    let plain = bytes(of: SyncMessage.hello(Hello(role: .receiver, keyspace: .default)))
    let body = Array(plain.dropFirst(2)) + fields
    let message = try SyncMessage(decoding: ByteBuffer(bytes: nested(Int(plain[0] >> 3), body)))
    #expect(try SyncMessage(decoding: message.encode()) == message)
    guard case .hello(let hello) = message else { throw WireError(.malformed, "not a hello") }
    return hello
  }

  @Test("a receiver that lacks a part of deltas gets none", arguments: deltaFields)
  func deltas(missing: Int) throws {
    #expect(try hello(adding: flags(Self.deltaFields)).takesDeltas)
    #expect(try !hello(adding: flags(Self.deltaFields.filter { $0 != missing })).takesDeltas)
  }

  @Test("the receiver of a push gets no patch if it lacks a part", arguments: patchFields)
  func push(missing: Int) throws {
    #expect(try hello(adding: flags(Self.patchFields)).takesPatch)
    #expect(try !hello(adding: flags(Self.patchFields.filter { $0 != missing })).takesPatch)
  }

  @Test("a pull that lacks a part gets no patch, first copy or empty patch message", arguments: frameFields)
  func pull(missing: Int) throws {
    func request(_ frames: [Int]) throws -> PullRequest {
      try #require(try hello(adding: nested(30, flags([1, 2, 6, 16] + frames))).pullRequest)
    }
    let full = try request(Self.frameFields)
    #expect(full.takesPatches && full.takesPartialPatches && full.takesSignsOfLife && full.firstCopyRoom == 1)
    var declined = PullRequest(wantsOutline: true, takesPatches: false, isSingleRound: false)
    declined.takesSignsOfLife = false
    declined.fallback = .unsupported
    #expect(try request(Self.frameFields.filter { $0 != missing }) == declined)
  }

  @Test("a member asks for every feature, as the former release demands")
  func members() throws {
    let root = SHA256.digest([1])
    let request = bytes(of: PatchRequest(keyspace: .default, from: root, to: root))
    #expect(Array(request.suffix(4)) == [0x20, 31, 0x30, 1])
    #expect(try PatchRequest(decoding: ByteBuffer(bytes: request)).to == root)
  }
}

import Foundation
import StreamDiffCore
import Testing
@testable import CoreSupport

/// The samples were made by GNU gzip and zlib, and have stored, fixed and dynamic blocks.
@Suite struct DeflateFrameTests {
  private static let kinds = [".gz", "-members.gz", ".zip"]

  private func sample(_ name: String) throws -> [UInt8] {
    let path = URL(filePath: #filePath).appending(path: "../../../../Fixtures/patch-1/deflate/\(name)")
    return Array(try Data(contentsOf: path.standardized))
  }

  private func frame(_ data: [UInt8], after preceding: [UInt8] = [], prefix: [UInt8]) throws -> [UInt8] {
    let content = try #require(DeflateFrame.Content(data, runs: [data.indices], preceding: preceding))
    let frame = try #require(
      try DeflateFrame.compress(content, prefix: prefix, runs: [prefix.indices], level: 9).frame)
    #expect(try DeflateFrame.decompress(frame, prefix: prefix, plainBytes: data.count) == data)
    return frame
  }

  @Test("an edit costs a small part of its streams", arguments: kinds) func edit(kind: String) throws {
    let new = try sample("new" + kind)
    #expect(try frame(new, prefix: sample("old" + kind)).count < new.count / 4)
  }

  @Test("any damaged part of a file is restored bit for bit", arguments: kinds) func damage(kind: String)
    throws
  {
    var random = SplitMix64(seed: 1)
    let whole = try sample("new" + kind)
    for round in 0..<60 {
      let start = round.isMultiple(of: 3) ? Int.random(in: whole.indices, using: &random) : 0
      var input = Array(whole[start...].prefix(.random(in: 1...12_000, using: &random)))
      for _ in 0..<round % 4 { input[.random(in: input.indices, using: &random)] ^= 1 << (round % 8) }
      let cut = Int.random(in: input.indices, using: &random)
      let text = DeflateTokens(searching: input, runs: [0..<cut, cut..<input.count]).text
      #expect(DeflateTokens.restore(text, byteCount: input.count) == input, "round \(round)")
    }
  }

  @Test("data and prefix may start within a block, and the bytes before the data save that block")
  func middle() throws {
    let new = try sample("new.gz")
    let prefix = Array(try sample("old.gz")[9000...])
    let sizes = try [29_000, 31_000].map { start in
      let data = Array(new[start...].dropLast(1000))
      return (
        alone: try frame(data, prefix: prefix).count,
        led: try frame(data, after: Array(new[..<start]), prefix: prefix).count
      )
    }
    #expect(
      sizes.allSatisfy { $0.alone < (new.count - 30_000) / 2 } && sizes.contains { $0.led + 1000 < $0.alone },
      "\(sizes)")
  }

  @Test("every length and distance has one token, and the longest match has two") func matches() throws {
    let header: [UInt8] = [0x1F, 0x8B, 8, 0, 0, 0, 0, 0, 0, 3]
    var text = [10] + header + [0, 0, 0b011]
    for length in 0...256 {
      let distance = length < 64 ? length : min(32767, length * length / 2)
      text += length < 125 ? [UInt8(0x80 + length)] : [0xFD, UInt8(length - 125)]
      text += [UInt8(distance >> 8), UInt8(distance & 255)]
    }
    text += [0xFE, 0, 0, 0]
    let stream = try #require(
      (700..<1100).lazy.compactMap { DeflateTokens.restore(text, byteCount: $0) }.first)
    #expect(DeflateTokens(searching: stream, runs: [stream.indices]).text == text)
  }

  @Test("a stream that inflates a thousandfold stays as it is, and later streams do not") func bomb() throws {
    // One dynamic block of zlib for zeros, in which each further pair of bits is a match of 258 bytes.
    let start: [UInt8] = [
      0x1F, 0x8B, 8, 0, 0, 0, 0, 0, 0, 3, 0xEC, 0xC1, 1, 1, 0, 0, 0, 0x80, 0x90, 0xFE, 0xAF, 0xEE, 8, 0x0A,
    ]
    let zeros = start + [UInt8](repeating: 0, count: 200_000)
    let input = try zeros + sample("new.zip")
    let text = DeflateTokens(searching: input, runs: [input.indices]).text
    #expect(text.dropFirst(3).starts(with: zeros) && (1000...10_000).contains(text.count - input.count))
    #expect(DeflateTokens.restore(text, byteCount: input.count) == input)
  }

  @Test("unrelated streams get no frame, and the index finds the related ones") func unrelated() throws {
    let new = try sample("new.gz")
    let old = try sample("old.gz")
    let other = try sample("old.zip")
    let content = try #require(DeflateFrame.Content(new, runs: [new.indices]))
    let (frame, missed) = try DeflateFrame.compress(content, prefix: other, runs: [other.indices], level: 3)
    var index = DeflateIndex(newBytes: new.count)
    #expect(frame == nil && !index.mayGrow)
    let searches = index.note(missed: missed, of: content.codedBytes, weight: 1)
    #expect(searches && index.mayGrow)
    index.add(other, ends: [other.count], firstPiece: 0, ofFile: 0)
    index.add(old, ends: [1000, old.count], firstPiece: 5, ofFile: 1)
    let places = index.places(of: missed, improving: new.count)
    #expect(places.map(\.file) == [1] && places.first?.pieces == 5..<7)
  }

  /// A zip member with the stream of a gzip sample.
  private func member(_ name: UInt8, _ gzip: [UInt8], time: UInt8) -> [UInt8] {
    var header: [UInt8] = [0x50, 0x4B, 3, 4, 20, 0, 0, 0, 8, 0, time]
    header += repeatElement(0, count: 15)
    header += [1, 0, 0, 0, name]
    header += gzip.dropFirst(10)
    return header
  }

  @Test(
    "only a changed member is recoded, and compressed once, also under a new name", arguments: [false, true])
  func changedMember(isRenamed: Bool) throws {
    let old = try sample("old.gz")
    let equal = Array(old.prefix(20_000))
    let changed = try member(isRenamed ? 9 : 2, sample("new.gz"), time: 2)
    let prefix = member(1, equal, time: 1) + member(2, old, time: 1) + member(3, equal, time: 1)
    let new = member(1, equal, time: 2) + changed + member(3, equal, time: 2)
    var data = DeflateData(new, runs: [new.indices])
    var trials = 0
    let result = try data.compress(prefix: prefix, runs: [prefix.indices], level: 9) { level in
      trials += 1
      return try DenseCodec.compress(new, prefix: prefix, level: level)
    }
    guard case .deflate(let frame, let changedBytes) = result.frame else {
      Issue.record("the frame is plain")
      return
    }
    #expect(trials == 0)
    #expect(changedBytes == changed.count)
    #expect(frame.count < changed.count / 4)
    #expect(try DeflateFrame.decompress(frame, prefix: prefix, plainBytes: new.count) == new)
  }

  @Test(
    "a tar shows its compressed members, and a damaged size ends the walk", arguments: ["1000", "-1000", "9"])
  func tar(firstSize: String) {
    func entry(size: String, _ content: [UInt8]) -> [UInt8] {
      var bytes = [UInt8](repeating: 0, count: 1024)
      bytes.replaceSubrange(124..<124 + size.count, with: size.utf8)
      bytes.replaceSubrange(257..<262, with: "ustar".utf8)
      bytes.replaceSubrange(512..<512 + content.count, with: content)
      return bytes
    }
    let file = entry(size: firstSize, [1]) + entry(size: "144", [0x1F, 0x8B, 8])
    let layer: [Range<Int>] = [1536..<1636]
    let walked = PlainArchive.tar.streams { file[$0.clamped(to: file.indices)] }
    let reached: [Range<Int>] = firstSize == "1000" ? layer : []
    #expect(walked == reached)
    #expect(PlainArchive.tarStreams(startingIn: file[700...], at: 700) == layer)
  }

  @Test("files are recognized by their content") func recognition() throws {
    func hasStreams(_ head: [UInt8], tail: [UInt8] = []) -> Bool {
      DeflateContainer.hasStreams(head: head[...]) { tail }
    }
    let zip = try sample("old.zip")
    let stored = zip[..<8] + [UInt8](repeating: 0, count: 100)
    #expect(try hasStreams(sample("old.gz")) && hasStreams(zip) && hasStreams("#!/bin/sh\n".utf8 + zip))
    #expect(!hasStreams([]) && !hasStreams([0] + zip) && !hasStreams(Array(stored)))
    #expect(hasStreams(Array(stored), tail: zip.suffix(300)))
  }
}

import StreamDiffCore

extension EntryPoints {
  static let deflate = [
    // A file of a user, which both the encoder and the decoder turn into tokens.
    EntryPoint("deflate-stream", maximumBytes: 8192, seeds: { [DeflateSample.file, DeflateSample.headless] })
    { input, seen in
      let text = DeflateTokens(searching: input, runs: [input.indices]).text
      try require(text.count <= 4 * input.count + (65 << 10), "the tokens exceed their limit")
      try require(
        DeflateTokens.restore(text, byteCount: input.count) == input, "the tokens do not restore their stream"
      )
      seen.note(count: abs(text.count - input.count))
    },
    // The tokens of a frame, which get a valid zstd frame.
    EntryPoint("deflate-tokens", seeds: { [DeflateSample.text] }) { input, seen in
      let text = Array(input.prefix(16_000))
      let head: [UInt8] = [0xDD, 0, 0, 0, UInt8(text.count & 127 | 128), UInt8(text.count >> 7)]
      try DeflateSample.decode(head + PrefixCodec.compress(text, prefix: [], level: 1), &seen)
    },
    EntryPoint("deflate-frame", seeds: { [DeflateSample.frame] }) { input, seen in
      try DeflateSample.decode(input, &seen)
    },
  ]
}

private enum DeflateSample {
  /// A gzip file with a dynamic, a stored and a fixed block, and the start of a zip file.
  static let file: [UInt8] = [
    31, 139, 8, 0, 0, 0, 0, 0, 0, 3, 236, 199, 187, 1, 192, 32, 8, 5, 192, 85, 222, 8, 242, 19, 25, 7, 17,
    247, 31, 33, 85, 250, 12, 144, 235, 78, 253, 246, 113, 83, 144, 108, 118, 17, 197, 185, 57, 161, 206, 4,
    150, 94, 61, 17, 89, 113, 20, 209, 115, 147, 144, 191, 55, 41, 6, 149, 141, 113, 81, 139, 210, 71, 36, 44,
    45, 85, 242, 247, 217, 3, 0, 0, 255, 255, 3, 0, 189, 104, 157, 180, 129, 1, 0, 0, 80, 75, 3, 4, 20, 0, 0,
    0, 8, 0, 0, 0, 33, 0, 24, 72, 45, 70, 7, 0, 0, 0, 9, 0, 0, 0, 1, 0, 0, 0, 97, 75, 76, 74, 78, 4, 35, 0,
    80, 75,
  ]
  /// Blocks without a header before them, for which the encoder searches.
  static let headless = Array(file.dropFirst(5).prefix(89)) + [UInt8](repeating: 0xFF, count: 4096)
  static let text = DeflateTokens(searching: file, runs: [file.indices]).text

  static let frame: [UInt8] = {
    guard let content = DeflateFrame.Content(file, runs: [file.indices]),
      let frame = try? DeflateFrame.compress(content, prefix: file, runs: [file.indices], level: 1).frame
    else { preconditionFailure("the sample has no deflate stream") }
    return frame
  }()

  static func decode(_ frame: [UInt8], _ seen: inout Observation) throws {
    let decoded = try DeflateFrame.decompress(frame, prefix: file, plainBytes: file.count)
    try require(decoded.count == file.count, "the output does not have the announced size")
    seen.note(count: zip(decoded, file).count { $0 != $1 })
  }
}

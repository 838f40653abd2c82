import StreamDiffCore

extension EntryPoints {
  static let topModes = EntryPoint(
    "top-modes", shape: .lines, dictionary: [" 700\n", " 777\n", "0"].map { Array($0.utf8) },
    seeds: { ["2 700\n4 777\n6 750\n", "0 700\n"].map { Array($0.utf8) } }
  ) { input, seen in
    let history = TopModeHistory(decoding: input)
    let again = TopModeHistory(decoding: history.encoded)
    try require(again.mode(of: nil) == history.mode(of: nil), "the stored form has another mode")
    seen.note(history.mode(of: nil) == .closed ? "private" : "readable")
    seen.note(count: history.encoded.count)
  }
}

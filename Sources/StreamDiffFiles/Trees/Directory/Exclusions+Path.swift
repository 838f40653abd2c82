package import StreamDiffCore

extension Exclusions {
  /// The pattern that matches only this path.
  package static func pattern(matching path: [UInt8]) -> String {
    "/" + PathText.string(path.flatMap { "*?[]{}\\".utf8.contains($0) ? [UInt8(ascii: "\\"), $0] : [$0] })
  }
}

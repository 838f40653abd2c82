import CXXHash

/// The bytes of a zip or gzip file from one header to the next. The ends of a run may cut a member.
struct DeflateMember {
  let bytes: Range<Int>
  let startsRun: Bool
  /// The hash of a zip member's name.
  let name: UInt64?
  /// The hash of the bytes after the header, which often has the time of the build.
  let hash: UInt64

  static func list(in input: [UInt8], runs: [Range<Int>]) -> [DeflateMember] {
    var members: [DeflateMember] = []
    for run in runs {
      let span = input.span.extracting(first: run.upperBound)
      var header = DeflateContainer.Header(bytes: run.prefix(0), name: nil, hasStream: false)
      while true {
        let isFull = members.count >= DeflateFrame.maximumRuns
        let next = isFull ? nil : DeflateContainer.nextHeader(in: span, from: header.bytes.upperBound)
        let bytes = header.bytes.lowerBound..<(next?.bytes.lowerBound ?? run.upperBound)
        if !bytes.isEmpty {
          var name: UInt64?
          if let range = header.name { name = hash(span.extracting(range.clamped(to: bytes))) }
          let body = hash(span.extracting(bytes.dropFirst(header.bytes.count)))
          members.append(
            DeflateMember(bytes: bytes, startsRun: bytes.lowerBound == run.lowerBound, name: name, hash: body)
          )
        }
        guard let next else { break }
        header = next
      }
    }
    return members
  }

  /// Joins the selected members that are adjacent within a run.
  static func ranges(of members: [DeflateMember], where isSelected: (_ index: Int) -> Bool) -> [Range<Int>] {
    var ranges: [Range<Int>] = []
    for (index, member) in members.enumerated() where isSelected(index) {
      let continues = !member.startsRun && ranges.last?.upperBound == member.bytes.lowerBound
      let start = continues ? ranges.removeLast().lowerBound : member.bytes.lowerBound
      ranges.append(start..<member.bytes.upperBound)
    }
    return ranges
  }

  private static func hash(_ bytes: Span<UInt8>) -> UInt64 {
    unsafe bytes.withUnsafeBytes { unsafe XXH3_64bits($0.baseAddress, $0.count) }
  }
}

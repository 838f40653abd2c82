/// Restates a controller's reason in plain sentences.
package enum ReasonExplanation {
  /// Each `*` of a pattern matches some text, which `$1`, `$2` and so on insert. The first pattern that matches counts.
  private static let phrases: [(pattern: String, sentence: String)] = [
    ("start", "The initial settings are still in use"),
    ("fixed", "The policy is fixed, so the settings do not adapt"),
    (
      "none to begin with: *",
      "Started without compression, because the peer is on this machine or very close"
    ),
    (
      "* to begin with: * expected in slow start",
      "Started with $1, because a new connection should carry about $2"
    ),
    (
      "* for *: the receiver is on this machine, and keeps up",
      "Changed from $2 to $1, because the receiver is on this machine and takes the bytes as they come"
    ),
    (
      "* stays: nothing else is predicted to be faster",
      "Keeping $1, because nothing else is predicted to be faster"
    ),
    (
      "chunks of * for *: the path carries *", "Changed the chunks from $2 to $1, because the path carries $3"
    ),
    (
      "chunks of * for *: the limits have changed",
      "Changed the chunks from $2 to $1 to suit the configured limits"
    ),
    (
      "the sender's latest report is out of date",
      "The sender's latest report is out of date, so these rates are the receiver's"
    ),
    ("patch", "Sending a patch, which has no chunks"),
    (
      "all sent, and not yet received",
      "The server has sent everything, and the end is still on the way"
    ),
    ("patch: the link leaves time for *", "Sending a patch, for which the link leaves time to use up to $1"),
    ("* for *: the limits leave no other", "Changed from $2 to $1 to stay within the configured limits"),
    ("* for *: the data does not shrink", "Changed from $2 to $1, because the data does not compress"),
    (
      "* for *: at 100 Mbit/s and below, fewer bytes come first",
      "Changed from $2 to $1, because a link of 100 Mbit/s or less always gets compression"
    ),
    ("* for *: * were less than *", "Went back to $1, which delivered $4, because $2 delivered only $3"),
    (
      "* for *: the rest *: * instead of *",
      "Changed from $2 to $1, expecting $4 instead of $5: the source and the receiver allow $3"
    ),
    (
      "* for *: network *, ratio *: * instead of *",
      "Changed from $2 to $1, expecting $5 instead of $6: the network carries $3 and the compression ratio is $4"
    ),
    (
      "below the thresholds: RTT *, loss *",
      "Moving to larger chunks and lighter compression, because the round trip ($1) and the loss ($2) are low"
    ),
    (
      "at or above the thresholds: RTT *, loss *",
      "Moving to smaller chunks and stronger compression, because the round trip ($1) or the loss ($2) is high"
    ),
    ("bbr: * of queueing", "Chose BBR congestion control, because packets waited $1 in network queues"),
    (
      "bbr: loss of * without queueing",
      "Chose BBR congestion control, because $1 of the packets were lost on an uncongested path"
    ),
    (
      "bbr is not available: *",
      "The system has refused BBR, so the connection keeps its congestion control ($1)"
    ),
    ("at rate-max", "The rate-max setting limits the speed"),
    ("at server-rate-max", "The server-rate-max setting limits the speed"),
    ("no controller: recommended *", "The sender does not adapt by itself, so the server has recommended $1"),
    ("governed", "Sending is slowed down, so that other writes do not wait for the disk"),
    ("finding and reading what to send is the limit", "Reading the source limits the speed"),
    ("* is the limit", "$1 limits the speed"),
  ]

  /// Parts that match no pattern, such as those of a newer release, keep their words.
  package static func text(of reason: String) -> String {
    let sentences = reason.split(separator: "; ").map { part in
      let sentence = restated(part) ?? String(part)
      return "\(sentence.prefix(1).uppercased())\(sentence.dropFirst())."
    }
    return sentences.joined(separator: " ")
  }

  private static func restated(_ part: Substring) -> String? {
    for (pattern, sentence) in phrases {
      guard let values = values(in: part, matching: pattern) else { continue }
      let pieces = sentence.split(separator: "$", omittingEmptySubsequences: false)
      return pieces.dropFirst().reduce(String(pieces[0])) { text, piece in
        let value = values[(piece.first?.wholeNumberValue ?? 1) - 1]
        return "\(text)\(value == "none" ? "no compression" : value)\(piece.dropFirst())"
      }
    }
    return nil
  }

  private static func values(in text: Substring, matching pattern: String) -> [Substring]? {
    let literals = pattern.split(separator: "*", omittingEmptySubsequences: false)
    guard text.starts(with: literals[0]) else { return nil }
    var rest = text.dropFirst(literals[0].count)
    var values: [Substring] = []
    for literal in literals.dropFirst() {
      guard let found = literal.isEmpty ? rest.endIndex..<rest.endIndex : rest.firstRange(of: literal) else {
        return nil
      }
      values.append(rest[..<found.lowerBound])
      rest = rest[found.upperBound...]
    }
    return rest.isEmpty ? values : nil
  }
}

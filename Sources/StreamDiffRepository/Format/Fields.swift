import StreamDiffCore

/// An extension of the format, without which a reader would misread an object.
enum RepositoryFeature: String {
  /// A manifest lists the deadlines of a keyspace as `NAME@deadlines`.
  case deadlines
  /// The head lists tags. A prune that ignored them would remove their versions.
  case tags
}

/// Writes the fields of which all objects consist. Numbers are LEB128 varints.
package struct FieldWriter {
  package private(set) var bytes: [UInt8] = []

  package init() {}

  package mutating func number(_ number: UInt64) { bytes.append(varint: number) }
  package mutating func number(_ number: Int) { self.number(UInt64(number)) }
  mutating func flag(_ flag: Bool) { number(flag ? 1 : 0) }
  mutating func digest(_ digest: Digest) { digest.append(to: &bytes) }
  mutating func raw(_ raw: some Collection<UInt8>) { bytes += raw }

  mutating func counted(_ raw: some Collection<UInt8>) {
    number(raw.count)
    bytes += raw
  }

  mutating func list<Element>(_ elements: [Element], _ write: (Element, inout FieldWriter) -> Void) {
    number(elements.count)
    for element in elements { write(element, &self) }
  }

  mutating func requiredFeatures(_ features: [RepositoryFeature] = []) {
    list(features) { $1.counted($0.rawValue.utf8) }
  }
}

/// Reads what a `FieldWriter` wrote. The input may be hostile: no field allocates more than the input holds.
struct FieldReader {
  private static let featureLimit = 64

  private let bytes: ArraySlice<UInt8>
  private var position: Int
  /// What is being read, for error messages.
  private let subject: StaticString

  init(_ bytes: ArraySlice<UInt8>, of subject: StaticString) {
    self.bytes = bytes
    position = bytes.startIndex
    self.subject = subject
  }

  var isAtEnd: Bool { position == bytes.endIndex }
  var rest: ArraySlice<UInt8> { bytes[position...] }

  func malformed(_ reason: String) -> RepositoryError {
    RepositoryError(.damaged, "\(subject) of the repository is malformed: \(reason)")
  }

  mutating func wideNumber() throws(RepositoryError) -> UInt64 {
    var (number, shift): (UInt64, UInt64) = (0, 0)
    while position < bytes.endIndex {
      let byte = bytes[position]
      position += 1
      guard shift < 63 || byte <= 1, shift == 0 || byte != 0 else { throw malformed("a number is invalid") }
      number |= UInt64(byte & 0x7f) << shift
      if byte < 0x80 { return number }
      shift += 7
    }
    throw malformed("it ends early")
  }

  mutating func number(_ name: StaticString, atMost limit: Int = RepositoryLimits.number)
    throws(RepositoryError) -> Int
  {
    let number = try wideNumber()
    guard number <= limit else { throw malformed("the \(name) is \(number); the limit is \(limit)") }
    return Int(number)
  }

  mutating func flag() throws(RepositoryError) -> Bool { try number("flag", atMost: 1) == 1 }

  mutating func raw(_ count: Int) throws(RepositoryError) -> ArraySlice<UInt8> {
    guard count <= bytes.endIndex - position else { throw malformed("it ends early") }
    position += count
    return bytes[(position - count)..<position]
  }

  mutating func counted(_ name: StaticString, atMost limit: Int) throws(RepositoryError) -> ArraySlice<UInt8>
  {
    try raw(number(name, atMost: limit))
  }

  mutating func digest() throws(RepositoryError) -> Digest {
    try raw(Digest.byteCount).withUnsafeBytes { Digest(copying: $0.bytes) }
  }

  mutating func id<ID: RandomID>() throws(RepositoryError) -> ID {
    guard let id = ID(bytes: Array(try raw(ID.byteCount))) else { throw malformed("an id is invalid") }
    return id
  }

  mutating func list<Element>(
    _ name: StaticString, atMost limit: Int, _ read: (inout FieldReader) throws(RepositoryError) -> Element
  ) throws(RepositoryError) -> [Element] {
    var elements: [Element] = []
    for _ in 0..<(try number(name, atMost: limit)) { elements.append(try read(&self)) }
    return elements
  }

  /// Reads the names of the features without which the rest cannot be understood.
  @discardableResult
  mutating func requiredFeatures(among known: [RepositoryFeature] = []) throws(RepositoryError)
    -> [RepositoryFeature]
  {
    let names = try list("number of features", atMost: Self.featureLimit) { reader throws(RepositoryError) in
      printable(try reader.counted("length of a feature's name", atMost: Self.featureLimit))
    }
    let unknown = names.filter { !known.map(\.rawValue).contains($0) }
    guard unknown.isEmpty else {
      let list = unknown.joined(separator: ", ")
      throw RepositoryError(
        .unsupported, "the repository requires features that this release lacks (\(list)): upgrade streamdiff"
      )
    }
    return names.compactMap(RepositoryFeature.init)
  }

  func end() throws(RepositoryError) {
    guard isAtEnd else { throw malformed("\(rest.count) bytes follow its end") }
  }
}

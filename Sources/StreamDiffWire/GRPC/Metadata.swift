import StreamDiffCore

/// An application's own header or trailer fields: lower-case names with ASCII values, or with bytes if the name ends in
/// `-bin`. Order and repetition are kept. gRPC's own fields are excluded.
public struct Metadata: Hashable, Sendable {
  /// The fields in their wire format: `-bin` values are base64.
  public private(set) var fields: [HeaderField] = []

  public init() {}

  /// Takes the application's fields from a header or trailer section.
  public init(fields: some Sequence<HeaderField>) {
    self.fields = fields.filter { !Self.isReserved($0.name) }
  }

  public var isEmpty: Bool { fields.isEmpty }

  /// The first value under `name`.
  public subscript(name: String) -> String? { fields[first: name] }

  /// Every value under `name`, in order.
  public func all(_ name: String) -> [String] { fields.lazy.filter { $0.name == name }.map(\.value) }

  /// The bytes of the first value under `name`, which ends in `-bin`; `nil` when it is absent or not base64. Padding is
  /// optional (gRPC over HTTP/2, "Custom-Metadata").
  public func binary(_ name: String) -> [UInt8]? {
    // A proxy may have joined several values with commas.
    guard var value = self[name].map({ Array($0.utf8.prefix { $0 != UInt8(ascii: ",") }) }),
      Base64.decode(&value, isStrict: false)
    else { return nil }
    return value
  }

  /// - Throws: `.malformed` for a name that has characters other than `0-9 a-z _ . -`, is reserved by gRPC or ends in
  ///   `-bin`, and for a value that is not printable ASCII.
  public mutating func add(_ name: String, _ value: String) throws(WireError) {
    try Self.check(name)
    guard !name.hasSuffix("-bin") else { throw WireError(.malformed, "metadata \(name) must have bytes") }
    guard value.utf8.allSatisfy({ (0x20...0x7E).contains($0) }) else {
      throw WireError(
        .malformed, "the value of metadata \(name) is not printable ASCII; send it as \(name)-bin")
    }
    // A field value must not begin or end with a space (RFC 9113 §8.2.1).
    let trimmed = value.drop { $0 == " " }.reversed().drop { $0 == " " }.reversed()
    fields.append(HeaderField(name, String(trimmed)))
  }

  /// - Throws: `.malformed` for a name that has characters other than `0-9 a-z _ . -`, is reserved by gRPC or does not
  ///   end in `-bin`.
  public mutating func add(_ name: String, binary value: [UInt8]) throws(WireError) {
    try Self.check(name)
    guard name.hasSuffix("-bin") else {
      throw WireError(.malformed, "metadata \(name) with bytes must end in -bin")
    }
    fields.append(HeaderField(name, Base64.encode(value, isPadded: false)))
  }

  private static func check(_ name: String) throws(WireError) {
    let isName =
      !name.isEmpty
      && name.utf8.allSatisfy { byte in
        switch byte {
        case UInt8(ascii: "a")...UInt8(ascii: "z"), UInt8(ascii: "0")...UInt8(ascii: "9"): true
        case UInt8(ascii: "_"), UInt8(ascii: "-"), UInt8(ascii: "."): true
        default: false
        }
      }
    guard isName, !isReserved(name) else {
      throw WireError(.malformed, "metadata cannot be named \"\(name)\"")
    }
  }

  /// `grpc-retry-pushback-ms` (gRPC proposal A6) and `grpc-status-details-bin` are for the application to set.
  private static func isReserved(_ name: String) -> Bool {
    switch name.utf8.first {
    case UInt8(ascii: ":"): true
    case UInt8(ascii: "g"):
      name.utf8.starts(with: "grpc-".utf8) && name != "grpc-retry-pushback-ms"
        && name != "grpc-status-details-bin"
    case UInt8(ascii: "c"): name == "content-type"
    case UInt8(ascii: "t"): name == "te"
    default: false
    }
  }
}

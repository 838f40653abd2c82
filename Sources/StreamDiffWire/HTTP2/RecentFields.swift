/// The fields of a connection's previous header section. Its sections are nearly alike, and comparing a field's bytes is
/// cheaper than validating them and allocating a string.
struct RecentFields {
  /// A connection keeps at most this many fields, each of at most `longestField` bytes.
  private static let capacity: Int = 12
  private static let longestField: Int = 96

  private var fields: [HeaderField] = []

  /// - Parameter index: the field's position in its section.
  mutating func field(at index: Int, _ name: UnsafeRawBufferPointer, _ value: UnsafeRawBufferPointer)
    -> HeaderField
  {
    if index < fields.count, fields[index].name.has(name), fields[index].value.has(value) {
      return fields[index]
    }
    let field = HeaderField(String(decoding: name, as: UTF8.self), String(decoding: value, as: UTF8.self))
    guard index < Self.capacity, index <= fields.count else { return field }
    let kept = name.count + value.count <= Self.longestField ? field : HeaderField("", "")
    if index == fields.count { fields.append(kept) } else { fields[index] = kept }
    return field
  }
}

extension String {
  fileprivate func has(_ bytes: UnsafeRawBufferPointer) -> Bool {
    guard utf8.count == bytes.count else { return false }
    var text = self
    return text.withUTF8 { UnsafeRawBufferPointer($0).elementsEqual(bytes) }
  }
}

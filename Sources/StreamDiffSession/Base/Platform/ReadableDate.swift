import Glibc

/// Formats seconds since 1970 as in RFC 3339, in UTC.
package func readable(unixTime: some BinaryInteger) -> String {
  var seconds = time_t(clamping: unixTime)
  var parts = tm()
  guard gmtime_r(&seconds, &parts) != nil else { return "unknown" }
  var text = [CChar](repeating: 0, count: 64)
  let count = strftime(&text, 64, "%FT%TZ", &parts)
  return String(decoding: text.prefix(count).map { UInt8(truncatingIfNeeded: $0) }, as: UTF8.self)
}

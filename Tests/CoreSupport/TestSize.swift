import Glibc

/// Picks the size of a sweep: a sample, unless STREAMDIFF_SWEEPS is `full`, as in `tools/test --all`.
func testSize<Size>(_ full: Size, sample: Size) -> Size {
  getenv("STREAMDIFF_SWEEPS").map { String(cString: $0) } == "full" ? full : sample
}

// The headers of the C++ library that BoringSSL includes in nearly every file.
#include <algorithm>
#include <array>
#include <atomic>
#include <bitset>
#include <functional>
#include <limits>
#include <memory>
#include <optional>
#include <string_view>
#include <type_traits>
#include <utility>
#include <variant>

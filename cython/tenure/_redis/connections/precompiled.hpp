// The precompiled header of this folder. Only its modules use the standard containers.
#include <precompiled.hpp>

#include <algorithm>
#include <deque>
#include <map>
#include <mutex>
#include <set>
#include <string>
#include <unordered_map>
#include <vector>

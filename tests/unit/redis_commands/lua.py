"""A Lua function that describes any value, so that two servers can be compared."""

# Formats a Lua value with sorted keys, so that table order does not matter.
SHOW = """
local function show(v)
    if v == cjson.null then return 'null' end
    if type(v) ~= 'table' then return type(v) .. ':' .. tostring(v) end
    local parts = {}
    for k, e in pairs(v) do parts[#parts + 1] = show(k) .. '=' .. show(e) end
    table.sort(parts)
    return '{' .. table.concat(parts, ',') .. '}'
end
"""

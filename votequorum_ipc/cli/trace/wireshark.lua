
-- wireshark.py prepends `header_size`, `is_little_endian`, `errors` and `messages`. Each entry of `messages`
-- holds the message name, followed by the name, type, offset and size of each field. A size of -1 means the rest
-- of the message. protocol_specs/test-data.md specifies the packets.

local kinds = {[0] = "request", "response", "event", "trouble", "program"}
local REQUEST, RESPONSE, EVENT = 0, 1, 2
local CONTINUATION_FLAG = 2
local LONG_SERVICE_VERSION = 3
local CS_OK = 1

local corosync = Proto("corosync", "corosync IPC")
local fields = {
  way = ProtoField.uint8("corosync.way", "kind", base.DEC, kinds),
  pid = ProtoField.uint32("corosync.pid", "process"),
  service = ProtoField.stringz("corosync.service", "service"),
  program = ProtoField.stringz("corosync.program", "program"),
  message = ProtoField.string("corosync.message", "message"),
  error = ProtoField.int32("corosync.error", "error", base.DEC, errors),
  text = ProtoField.string("corosync.text", "text"),
}

-- Within a service, message fields with the same name and type share one Wireshark field.
local function key_of(message, field)
  return "corosync." .. message:match("%a+") .. "." .. field[1], field[2]
end

local corosync_services = {[""] = true}
for message, parts in pairs(messages) do
  corosync_services[message:match("%a+")] = true
  for number = 2, #parts do
    local key, type = key_of(message, parts[number])
    fields[key .. type] = fields[key .. type] or ProtoField[type](key, parts[number][1])
  end
end
corosync.fields = fields

local function read_int(buffer)
  return is_little_endian and buffer:le_int() or buffer:int()
end

function corosync.dissector(buffer, packet, tree)
  local service_range, body_offset = buffer(8, 12), header_size
  if buffer(0, 1):uint() >= LONG_SERVICE_VERSION then
    service_range = buffer(header_size, buffer(header_size):strsize())
    body_offset = header_size + service_range:len()
  end
  local kind, service, program = buffer(1, 1):uint(), service_range:stringz(), buffer(20, 32):stringz()
  local server = corosync_services[service] and "corosync" or service
  local client = program .. "[" .. read_int(buffer(4, 4)) .. "]"
  local top = tree:add(corosync, buffer())
  top:add(fields.way, buffer(1, 1))
  top:add(fields.pid, buffer(4, 4), read_int(buffer(4, 4)))
  top:add(fields.service, service_range)
  top:add(fields.program, buffer(20, 32))
  packet.cols.protocol = service == "" and "corosync" or service
  packet.cols.src = kind == REQUEST and client or server
  packet.cols.dst = kind == REQUEST and server or client

  local flags = buffer(2, 1):uint()
  if math.floor(flags / CONTINUATION_FLAG) % 2 == 1 then
    packet.cols.info = kinds[kind] .. ", continued"
    return
  end

  local body = buffer(body_offset):tvb()
  if kind > EVENT then
    top:add(fields.text, body())
    packet.cols.info = kinds[kind] .. ": " .. body():string()
    return
  end
  if not corosync_services[service] then
    packet.cols.info = kinds[kind] .. ", id " .. read_int(body(0, 4))
    return
  end
  local message = service .. " " .. kinds[kind] .. " " .. read_int(body(0, 4))
  local parts = messages[message] or {"unknown"}
  local info = parts[1] .. " " .. kinds[kind]
  top:add(fields.message, info)
  if kind == RESPONSE then
    local error = read_int(body(16, 4))
    top:add(fields.error, body(16, 4), error)
    if error ~= CS_OK then
      packet.cols.info = info .. ": " .. (errors[error] or error)
      return
    end
  end
  packet.cols.info = info
  for number = 2, #parts do
    local key, type = key_of(message, parts[number])
    local offset, size = parts[number][3], parts[number][4]
    size = size < 0 and body:len() - offset or size
    if size > 0 and offset + size <= body:len() then
      top[is_little_endian and "add_le" or "add"](top, fields[key .. type], body(offset, size))
    end
  end
end

DissectorTable.get("wtap_encap"):add(wtap.USER0, corosync)

package wire

// defaultMaxReply is the longest value that a Client accepts if its Request sets no limit, in
// bytes.
const defaultMaxReply = 64 << 20

// ReplyLimit returns the longest value that a Client accepts for r, in bytes.
func ReplyLimit(r Request) int {
	if r.MaxReply == 0 {
		return defaultMaxReply
	}
	return r.MaxReply
}

// HasBody reports whether a request for the operation carries a value: that of a Set, the keys of a
// GetMany, or a Change.
func (op Op) HasBody() bool { return op == Set || op == GetMany || op.HasChange() }

// RequestBody returns the value that a request carries.
func RequestBody(r Request) []byte {
	switch r.Op {
	case Set:
		return r.Value
	case GetMany:
		return appendKeys(make([]byte, 0, keysLength(r.Keys)), r.Keys)
	case Update, Order:
		return r.Change.append(make([]byte, 0, r.Change.length()))
	}
	return nil
}

// SplitBody appends RequestBody's result to b, except for the caller's data at its end, which it
// returns without a copy.
func SplitBody(b []byte, r *Request) (head, data []byte) {
	switch {
	case r.Op == Set:
		return b, r.Value
	case r.Op.HasChange() && r.Change != nil:
		return r.Change.appendHead(b), r.Change.Data
	}
	return AppendBody(b, r), nil
}

// BodyLength returns the length of RequestBody's result.
func BodyLength(r *Request) int {
	switch r.Op {
	case Set:
		return len(r.Value)
	case GetMany:
		return keysLength(r.Keys)
	case Update, Order:
		return r.Change.length()
	}
	return 0
}

// AppendBody appends RequestBody's result.
func AppendBody(b []byte, r *Request) []byte {
	switch r.Op {
	case GetMany:
		return appendKeys(b, r.Keys)
	case Update, Order:
		return r.Change.append(b)
	}
	return append(b, r.Value...)
}

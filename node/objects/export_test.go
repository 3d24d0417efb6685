package objects

// Recode decodes a record and encodes it again.
func Recode(data []byte) ([]byte, error) {
	r, err := decodeRecord(data)
	if err != nil {
		return nil, err
	}
	return r.encode()
}

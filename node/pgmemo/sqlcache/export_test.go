package sqlcache

import "database/sql/driver"

// Recode decodes a result, and encodes it again.
func Recode(encoded []byte) ([]byte, error) {
	r, err := unmarshalResult(encoded)
	if err != nil {
		return nil, err
	}
	return r.Marshal()
}

// Encode returns the encoding of a result with one row.
func Encode(values ...driver.Value) ([]byte, error) {
	r := &result{rows: 1}
	for _, v := range values {
		r.addColumn(column{name: "c", typeName: "T", scanType: scanTypes[0]})
		r.addValue(v)
	}
	return r.Marshal()
}

// MayHaveResetHook is mayHaveResetHook.
var MayHaveResetHook = mayHaveResetHook

package sqltext

import (
	"maps"
	"slices"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
)

// trustedNames are taken for built-in. A call of any other name counts as one that may run DDL,
// which costs a comparison of the catalog.
var trustedNames = func() wordSet {
	all := maps.Clone(pureFunctions)
	maps.Copy(all, lockFunctions)
	maps.Copy(all, settingFunctions)
	return all
}()

// TrustedNames returns the names whose calls Parse takes for built-in. Users may give any of them
// to a function, even some keywords, so the database must confirm that they have not.
func TrustedNames() []string { return slices.Sorted(maps.Keys(trustedNames)) }

// Distrust gives the text the largest effect if it calls one of some TrustedNames.
func (t *Text) Distrust(names []string) {
	if len(names) == 0 || t.Effect != analysis.Writes {
		return
	}
	s := statement{t.sql, tokenize(t.sql, nil)}
	for i := range s.tokens {
		if s.is(i+1, "(") && slices.ContainsFunc(names, func(name string) bool { return s.is(i, name) }) {
			t.Effect, t.DirectEffect, t.Target = analysis.Anything, analysis.Anything, ""
			return
		}
	}
}

var settingFunctions = setOf("set_config")

// pureFunctions are built-in functions that change nothing that a cached query can read, and
// keywords that may precede a parenthesis.
var pureFunctions = setOf(`
	select from where and or not in on as by join using values set returning exists any all some array
	row case when then else union intersect except having lateral limit offset distinct between like
	ilike over filter group conflict materialized cast varying coalesce nullif greatest least extract
	varchar char character numeric decimal timestamp timestamptz time interval zone rollup cube sets
	grouping trim position overlay substring current_timestamp

	count sum min max avg bool_and bool_or every array_agg string_agg stddev variance percentile_cont
	percentile_disc mode row_number rank dense_rank percent_rank ntile lag lead first_value last_value

	abs ceil ceiling floor round trunc mod power sqrt exp ln log sign width_bucket random

	lower upper initcap length char_length octet_length concat concat_ws format left right lpad rpad
	ltrim rtrim btrim replace translate reverse repeat substr strpos split_part starts_with md5 sha256
	encode decode convert_from convert_to chr ascii to_hex hashtext hashtextextended quote_ident
	quote_literal regexp_replace regexp_match regexp_matches regexp_split_to_array
	regexp_split_to_table gen_random_uuid

	now clock_timestamp statement_timestamp transaction_timestamp age date date_trunc date_part
	date_bin make_date make_interval make_timestamp make_timestamptz timezone to_char to_date
	to_timestamp to_number daterange tsrange tstzrange int4range int8range numrange isempty

	unnest generate_series generate_subscripts cardinality array_append array_prepend array_cat
	array_remove array_replace array_length array_position array_upper array_lower array_to_string
	string_to_array

	to_json to_jsonb row_to_json array_to_json json_agg jsonb_agg json_object_agg jsonb_object_agg
	json_build_object jsonb_build_object json_build_array jsonb_build_array jsonb_set jsonb_insert
	jsonb_strip_nulls json_typeof jsonb_typeof json_array_length jsonb_array_length json_each
	jsonb_each json_each_text jsonb_each_text json_array_elements jsonb_array_elements
	json_array_elements_text jsonb_array_elements_text json_extract_path jsonb_extract_path
	json_extract_path_text jsonb_extract_path_text jsonb_object_keys jsonb_exists jsonb_path_exists
	jsonb_path_query jsonb_path_query_first json_to_recordset jsonb_to_recordset jsonb_to_record
	json_populate_record jsonb_populate_record json_populate_recordset jsonb_populate_recordset

	to_tsvector to_tsquery plainto_tsquery phraseto_tsquery websearch_to_tsquery setweight ts_rank
	ts_rank_cd ts_headline

	version current_schema current_database current_setting pg_backend_pid pg_is_in_recovery
	to_regclass format_type obj_description col_description pg_get_expr pg_get_serial_sequence
	pg_table_is_visible nextval currval lastval pg_sleep pg_notify pg_advisory_xact_lock
	pg_try_advisory_xact_lock pg_advisory_unlock pg_advisory_unlock_all`)

// lockFunctions count as writes: see analysis.volatileEffects.
var lockFunctions = setOf(`pg_advisory_lock pg_try_advisory_lock pg_advisory_lock_shared
	pg_try_advisory_lock_shared`)

// advisoryFunctions take a lock of the session or of the transaction.
var advisoryFunctions = setOf(`pg_advisory_lock pg_try_advisory_lock pg_advisory_lock_shared
	pg_try_advisory_lock_shared pg_advisory_xact_lock pg_try_advisory_xact_lock
	pg_advisory_xact_lock_shared pg_try_advisory_xact_lock_shared`)

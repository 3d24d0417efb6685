package sqlcache

// WithoutLoadAdvice is withoutLoadAdvice.
var WithoutLoadAdvice = withoutLoadAdvice

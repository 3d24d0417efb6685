CREATE TABLE IF NOT EXISTS authors (
  id   bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  name text NOT NULL
);

CREATE TABLE IF NOT EXISTS posts (
  id        bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  author_id bigint NOT NULL REFERENCES authors ON DELETE CASCADE,
  title     text NOT NULL,
  body      text NOT NULL
);

CREATE INDEX IF NOT EXISTS posts_by_author ON posts (author_id, id);

-- Primary keys are always watched. Without author_id, each write of a post would invalidate the
-- lists of all authors.
SELECT p2pcache.watch('authors');
SELECT p2pcache.watch('posts', 'author_id');

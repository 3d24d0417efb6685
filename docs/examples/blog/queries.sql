-- name: Author :one
SELECT * FROM authors WHERE id = $1;

-- name: Post :one
SELECT * FROM posts WHERE id = $1;

-- name: LatestPosts :many
SELECT id, title FROM posts WHERE author_id = $1 ORDER BY id DESC LIMIT 10;

-- name: UpdatePost :execrows
UPDATE posts SET title = $2, body = $3 WHERE id = $1;

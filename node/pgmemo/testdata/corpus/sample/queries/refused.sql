SELECT id FROM posts WHERE published < now()

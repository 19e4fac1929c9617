image: blog:1
secrets: [DATABASE_URL, SECRET_KEY_BASE, SALT]

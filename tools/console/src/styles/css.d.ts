// TypeScript checks imports for side effects too. Style sheets are left to esbuild, which fails on a missing one.
declare module "*.css" {}

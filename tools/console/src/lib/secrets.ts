/** Whether the word PASSWORD comes before a string, as in `ALTER ROLE`. Such text is not stored in the browser. */
export function mayHoldPassword(sql: string): boolean {
  return /password\s*(?:e?'|u&'|\$|--|\/\*)/i.test(sql);
}

/** The cards of this view ask every core of the cluster, so they refresh less often than the overview. */
export const REFRESH_MS = 3000;
